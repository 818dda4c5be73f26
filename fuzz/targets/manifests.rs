//! Manifests of compacted partitions, as they are read from a disk or another node.

#![no_main]

use highwater_base::Offset;
use highwater_base::crc::crc32c;
use highwater_store::generation::Manifest;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|archive: &[u8]| {
    let (checksum, length) = (crc32c(archive), archive.len() as u32);
    let framed = [
        b"HWMANIF1",
        &checksum.to_le_bytes()[..],
        &length.to_le_bytes(),
        archive,
    ]
    .concat();
    let Some(manifest) = Manifest::decode(&framed) else {
        return;
    };
    for file in manifest.files_from(Offset(manifest.start)) {
        let (base, mut position) = (Offset(file.base_offset), 0);
        while let Some((piece, _)) = manifest.piece(base, position) {
            position += piece.len;
        }
        assert_eq!(u64::from(position), file.size_bytes());
    }
});
