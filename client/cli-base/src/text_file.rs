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
    use super::*;

    #[test]
    fn every_line_ending_becomes_a_line_feed() {
        assert_eq!(decode(b"a\r\nb\rc\n\r").as_deref(), Ok("a\nb\nc\n\n"));
    }

    #[test]
    fn an_endless_file_is_rejected() {
        let error = read(Path::new("/dev/zero"), SETTINGS_BYTES_MAX).expect_err("it has no end");
        assert!(error.contains("larger than 1 MiB"), "{error}");
    }
}
