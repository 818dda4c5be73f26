//! Heads, catalogs, pages and objects of tiered storage, and the file with its keys.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    highwater_tiering::fuzzing::decode_all(bytes);
    let text = String::from_utf8_lossy(bytes);
    let _ = highwater_objects::parse_keys(&text);
    let _ = highwater_objects::parse_azure_keys(&text);
});
