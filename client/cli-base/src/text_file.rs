//! Small files that people write, as editors, shells and spreadsheets save them.

use std::path::Path;

use highwater_client::file::decode;
pub use highwater_client::file::{SETTINGS_BYTES_MAX, read_bytes};

/// Reads a text in UTF-8, or in UTF-16 with a byte order mark. Its lines end with a line feed.
///
/// # Errors
/// It cannot be read, is larger, or is not text.
pub fn read(path: &Path, bytes_max: u64) -> Result<String, String> {
    let text = read_bytes(path, bytes_max).and_then(|bytes| decode(&bytes));
    text.map_err(|why| format!("cannot read {}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    #[test]
    fn every_encoding_and_line_ending_gives_the_same_text() {
        let mut prng = Prng::new(1);
        for _ in 0..200 {
            let characters = ['a', '=', ' ', 'ä', '🌊', '\n'];
            let text =
                String::from_iter((0..prng.below(20)).map(|_| characters[prng.below(6) as usize]));
            let saved = text.replace('\n', ["\n", "\r\n", "\r"][prng.below(3) as usize]);
            let marked = format!("\u{feff}{saved}");
            let utf16 =
                |order: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(order));
            for bytes in [
                saved.as_bytes(),
                marked.as_bytes(),
                &utf16(u16::to_le_bytes),
                &utf16(u16::to_be_bytes),
            ] {
                assert_eq!(decode(bytes).as_ref(), Ok(&text));
            }
        }
    }

    #[test]
    fn other_bytes_are_rejected_with_their_line() {
        for bytes in [&b"a\r\n\xe4"[..], b"a\nb\0", b"\xff\xfea\0\n\0b"] {
            assert!(
                decode(bytes)
                    .expect_err("it is no text")
                    .starts_with("line 2 ")
            );
        }
    }

    #[test]
    fn an_endless_file_is_rejected() {
        let error = read(Path::new("/dev/zero"), SETTINGS_BYTES_MAX).expect_err("it has no end");
        assert!(error.contains("larger than 1 MiB"), "{error}");
    }
}
