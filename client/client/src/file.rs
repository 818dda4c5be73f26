//! Small files that people write: their paths, sizes and encodings. The `highwater` commands share this.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// The largest file of settings.
pub const SETTINGS_BYTES_MAX: u64 = 1 << 20;

/// Replaces a leading `~` by the home directory, unless the path exists as it is written.
///
/// # Errors
/// The path names the home of another user, or the home directory is unknown.
pub fn expand_home(path: &Path) -> Result<PathBuf, String> {
    expand(path, std::env::home_dir())
}

fn expand(path: &Path, home: Option<PathBuf>) -> Result<PathBuf, String> {
    if !path.as_os_str().as_encoded_bytes().starts_with(b"~") || path.exists() {
        return Ok(path.to_owned());
    }
    match (path.strip_prefix("~"), home) {
        (Ok(rest), Some(home)) => Ok(home.join(rest)),
        (Ok(_), None) => {
            Err("the home directory is unknown; set HOME or write the full path".into())
        }
        (Err(_), _) => Err("only ~/ is expanded; write the full path, or put ./ before it".into()),
    }
}

/// Reads a file or a pipe, but no more than `bytes_max`.
///
/// # Errors
/// It cannot be read or is larger, as the end of a sentence about the file.
pub fn read_bytes(path: &Path, bytes_max: u64) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let count = File::open(expand_home(path)?)
        .and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    if count as u64 > bytes_max {
        let mebibytes = bytes_max >> 20;
        return Err(format!(
            "it is larger than {mebibytes} MiB; is it the right file?"
        ));
    }
    Ok(bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. Lines of the result end with a line feed.
///
/// # Errors
/// A line is not text.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = highwater_base::text::decode(bytes).map_err(|why| why.to_string())?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_home_is_expanded() {
        let expanded = |path: &str| expand(Path::new(path), Some("/home/a".into()));
        for (path, wanted) in [
            ("~", "/home/a"),
            ("~//b", "/home/a/b"),
            ("./~/b", "./~/b"),
            ("b~", "b~"),
        ] {
            assert_eq!(expanded(path), Ok(wanted.into()));
        }
        assert!(expanded("~bob/b").unwrap_err().contains("full path"));
        assert!(expand(Path::new("~/b"), None).unwrap_err().contains("HOME"));
    }
}
