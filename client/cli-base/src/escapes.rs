//! Bytes in arguments, written as in C: `\n`, `\r`, `\t`, `\0`, `\\` and `\xNN`; and bytes for a terminal.

use std::io::Write;
use std::str::FromStr;

/// At least one byte, as an argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delimiter(pub Vec<u8>);

impl FromStr for Delimiter {
    type Err = String;

    fn from_str(text: &str) -> Result<Delimiter, String> {
        match unescape(text)? {
            bytes if bytes.is_empty() => Err(r"it is empty; write : or \t or \x00".to_string()),
            bytes => Ok(Delimiter(bytes)),
        }
    }
}

/// Parses a key separator. Text that is not a valid escape sequence, such as a single backslash, is
/// taken literally, as in the first release.
pub fn key_separator(text: &str) -> Result<Delimiter, String> {
    match unescape(text) {
        Ok(_) => text.parse(),
        Err(_) => Ok(Delimiter(text.as_bytes().to_vec())),
    }
}

/// The bytes that a text stands for.
pub fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let wrong =
        || r"after a backslash come n, r, t, 0, another one, or x and two hex digits".to_string();
    let mut bytes = Vec::new();
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'\\' => match rest.next() {
                Some(b'n') => b'\n',
                Some(b'r') => b'\r',
                Some(b't') => b'\t',
                Some(b'0') => 0,
                Some(b'\\') => b'\\',
                Some(b'x') => {
                    let mut digit = || char::from(rest.next()?).to_digit(16);
                    let (high, low) = digit().zip(digit()).ok_or_else(wrong)?;
                    (high * 16 + low) as u8
                }
                _ => return Err(wrong()),
            },
            byte => byte,
        });
    }
    Ok(bytes)
}

/// Appends bytes so that they cannot command a terminal: what is no printable text becomes `\xNN`.
pub fn push_printable(bytes: &[u8], out: &mut Vec<u8>) {
    let push_escaped = |bytes: &[u8], out: &mut Vec<u8>| {
        for byte in bytes {
            let _ = write!(out, "\\x{byte:02x}");
        }
    };
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            let mut encoded = [0; 4];
            let encoded = letter.encode_utf8(&mut encoded).as_bytes();
            match letter.is_control() && !matches!(letter, '\n' | '\t') {
                true => push_escaped(encoded, out),
                false => out.extend_from_slice(encoded),
            }
        }
        push_escaped(chunk.invalid(), out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_read_and_half_ones_refused() {
        assert_eq!(
            unescape(r"a\t\0\xfF\\n").as_deref(),
            Ok(&b"a\t\0\xff\\n"[..])
        );
        for wrong in [r"\", r"\q", r"\x1", r"\xg0"] {
            assert!(unescape(wrong).is_err(), "{wrong}");
        }
        assert!("".parse::<Delimiter>().is_err());
    }

    #[test]
    fn a_key_separator_that_is_not_an_escape_sequence_is_literal() {
        for (text, bytes) in [(r"\", r"\"), (r"\|", r"\|"), (r"\\", r"\"), (r"\t", "\t")] {
            assert_eq!(key_separator(text), Ok(Delimiter(bytes.into())), "{text}");
        }
        assert!(key_separator("").is_err());
    }

    #[test]
    fn a_terminal_gets_text_as_it_is_and_no_commands() {
        let mut out = Vec::new();
        push_printable(b"gr\xc3\xbcn\t\x1b[2J\xff\xc2\x9b", &mut out);
        assert_eq!(
            String::from_utf8_lossy(&out),
            "grün\t\\x1b[2J\\xff\\xc2\\x9b"
        );
    }
}
