//! Heads, catalogs, pages and objects of tiered storage, and the file with its keys.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    highwater_tiering::fuzzing::decode_all(bytes);
    let _ = highwater_objects::parse_keys(&String::from_utf8_lossy(bytes));
});
