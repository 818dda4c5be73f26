//! Turns the bytes of a file that a person wrote into text. Records are not text, and stay bytes.
//!
//! A byte order mark selects UTF-8 or UTF-16, and everything else has to be UTF-8. No encoding is guessed,
//! because a wrong guess would change a name or a password without notice.

use std::borrow::Cow;

/// Bytes that are not text. The message does not quote them, since they may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid text; save the file as UTF-8")]
pub struct NotText {
    /// The first such line, from 1. A line ends with LF, CRLF or CR.
    pub line: usize,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. The mark is removed, and line endings are kept.
///
/// # Errors
/// The bytes are invalid in their encoding, or include NUL. UTF-16 without a mark is often valid UTF-8,
/// and only its NULs reveal it.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    // A byte order mark overrides the encoding. Invalid bytes become replacement characters.
    let (text, _, has_invalid_bytes) = encoding_rs::UTF_8.decode(bytes);
    let fault = if has_invalid_bytes {
        text.find(['\0', char::REPLACEMENT_CHARACTER])
    } else {
        text.find('\0')
    };
    let Some(position) = fault else {
        return Ok(text);
    };

    let before = &text[..position];
    let line_ends = before.matches(['\n', '\r']).count() - before.matches("\r\n").count();
    Err(NotText {
        line: line_ends + 1,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prng::Prng;

    const ORDERS: [fn(u16) -> [u8; 2]; 2] = [u16::to_le_bytes, u16::to_be_bytes];

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    /// Returns a text of complete lines, and their number.
    fn random_lines(prng: &mut Prng) -> (String, usize) {
        let ending = ["\n", "\r\n", "\r"][prng.below(3) as usize];
        let lines = prng.below(5) as usize;
        let mut text = String::new();
        for _ in 0..lines {
            for _ in 0..prng.below(6) {
                text.push(['a', '=', ' ', 'ä', '水', '🌊'][prng.below(6) as usize]);
            }
            text.push_str(ending);
        }
        (text, lines)
    }

    #[test]
    fn a_byte_order_mark_selects_the_encoding() {
        for bytes in [
            &b"b\xc3\xa4r\r\n"[..],
            b"\xef\xbb\xbfb\xc3\xa4r\r\n",
            b"\xff\xfeb\0\xe4\0r\0\r\0\n\0",
            b"\xfe\xff\0b\0\xe4\0r\0\r\0\n",
        ] {
            assert_eq!(decode(bytes).as_deref(), Ok("bär\r\n"), "{bytes:?}");
        }
    }

    #[test]
    fn other_encodings_are_rejected_with_their_line() {
        for (what, bytes, line) in [
            ("Latin-1", &b"a\r\nb\xe4r"[..], 2),
            ("Latin-1 after a mark", b"\xef\xbb\xbfa\r\rb\xe4r", 3),
            ("truncated UTF-8", b"a\n\xc3", 2),
            ("a surrogate in UTF-8", b"\xed\xa0\x80", 1),
            ("UTF-16 LE without a mark", b"a\0\n\0", 1),
            ("UTF-16 BE without a mark", b"\0a\0\n", 1),
            ("UTF-16 appended to UTF-8", b"a\nb\0\n\0", 2),
            ("a lone surrogate", b"\xff\xfe\n\0\x00\xd8a\0", 2),
            ("half a unit of UTF-16", b"\xff\xfea\0\n\0b", 2),
            ("UTF-32", b"\xff\xfe\0\0a\0\0\0", 1),
        ] {
            assert_eq!(decode(bytes), Err(NotText { line }), "{what}");
        }
    }

    #[test]
    fn a_replacement_character_that_was_written_is_text() {
        assert_eq!(decode("a\u{fffd}".as_bytes()).as_deref(), Ok("a\u{fffd}"));
    }

    #[test]
    fn any_text_is_read_unchanged_from_each_encoding() {
        for seed in 0..500 {
            let (text, _) = random_lines(&mut Prng::new(seed));
            let marked = format!("\u{feff}{text}");
            let [little, big] = ORDERS.map(|order| utf16(&marked, order));

            for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
                assert_eq!(decode(bytes).as_deref(), Ok(&text[..]), "seed {seed}");
            }
        }
    }

    #[test]
    fn a_fault_after_any_text_is_reported_on_its_line() {
        for seed in 0..500 {
            let mut prng = Prng::new(seed);
            let (before, lines) = random_lines(&mut prng);
            let (after, _) = random_lines(&mut prng);
            let order = ORDERS[prng.below(2) as usize];
            let latin1 = [0x80 + prng.below(0x80) as u8];
            let surrogate = order(0xd800 + prng.below(0x800) as u16);
            let marked = utf16(&format!("\u{feff}{before}"), order);

            for bytes in [
                [before.as_bytes(), &latin1, b"a", after.as_bytes()].concat(),
                [before.as_bytes(), &utf16(&format!("a{after}"), order)].concat(),
                [&marked[..], &surrogate, &utf16(&after, order)].concat(),
            ] {
                let line = lines + 1;
                assert_eq!(decode(&bytes), Err(NotText { line }), "seed {seed}");
            }
        }
    }
}
