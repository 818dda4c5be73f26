//! The entries of a journal's block, behind a valid checksum. No beginning names a directory outside
//! `topics/`.

#![no_main]

use highwater_base::crc::crc32c;
use highwater_base::limits::BLOCK_BYTES;
use highwater_store::journal::Owner;
use highwater_store::journal::block::{Beginning, HEADER_BYTES, decode};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let _ = Owner::parse(&format!("owner-{}", String::from_utf8_lossy(input)));

    let filled = BLOCK_BYTES.min(HEADER_BYTES + input.len());
    let mut block = [0; BLOCK_BYTES];
    block[..4].copy_from_slice(b"HWJ1");
    block[42..44].copy_from_slice(&(filled as u16).to_le_bytes());
    block[HEADER_BYTES..filled].copy_from_slice(&input[..filled - HEADER_BYTES]);
    let crc = crc32c(&block[8..]);
    block[4..8].copy_from_slice(&crc.to_le_bytes());

    let entries = decode(&block).into_iter().flat_map(|(_, entries)| entries);
    for beginning in entries.filter_map(|entry| Beginning::of(&entry)) {
        let topic = &*beginning.topic;
        assert_eq!(
            std::path::Path::new(topic).file_name(),
            Some(topic.as_ref())
        );
    }
});
