//! An lz4 frame may end with a checksum of its content.

use highwater_wire::compression::{Codec, decompress};

/// What `printf highwater | lz4` prints.
const FRAME: [u8; 28] = [
    0x04, 0x22, 0x4d, 0x18, 0x64, 0x40, 0xa7, 0x09, 0x00, 0x00, 0x80, 0x68, 0x69, 0x67, 0x68, 0x77,
    0x61, 0x74, 0x65, 0x72, 0x00, 0x00, 0x00, 0x00, 0x12, 0xa3, 0x76, 0x89,
];

#[test]
fn the_checksum_of_the_content_is_verified() {
    assert_eq!(
        decompress(Codec::Lz4, &FRAME, 100).expect("it is intact"),
        b"highwater"
    );
    for at in [11, FRAME.len() - 1] {
        let mut changed = FRAME;
        changed[at] ^= 1;
        let error = decompress(Codec::Lz4, &changed, 100).expect_err("it is corrupt");
        assert!(
            error.to_string().contains("checksum of its content"),
            "{error}"
        );
    }
}
