//! Divides the input of `produce` into JSON values, wherever its lines end.
//!
//! Objects may be indented, and may be the elements of a list. The input has passed
//! [`crate::text_stream`], and the parser of each value checks that it is UTF-8.

mod scan;

use serde::de::IgnoredAny;

use self::scan::Scan;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// One input. `push` adds its pieces, and `next_object` takes the objects that are complete.
pub struct JsonStream {
    text: Vec<u8>,
    /// The bytes of `text` that are taken.
    taken: usize,
    /// Line ends in everything that is taken.
    line_ends: u64,
    is_after_cr: bool,
    scan: Scan,
    /// The length of the incomplete value when it was last checked for errors.
    checked: usize,
    /// A list has the values as its elements, and is no value itself.
    opens_lists: bool,
    is_in_list: bool,
    has_ended: bool,
}

/// A value as it was written, or why there is none. Its parser finds the errors within it.
pub struct Part<'a> {
    /// The line on which it begins, from 1.
    pub line: u64,
    pub object: Result<&'a [u8], String>,
}

impl Default for JsonStream {
    fn default() -> JsonStream {
        JsonStream::new()
    }
}

impl JsonStream {
    pub fn new() -> JsonStream {
        JsonStream {
            text: Vec::new(),
            taken: 0,
            line_ends: 0,
            is_after_cr: false,
            scan: Scan::default(),
            checked: 0,
            opens_lists: true,
            is_in_list: false,
            has_ended: false,
        }
    }

    /// For the values of a schema, which may be lists.
    pub fn of_values() -> JsonStream {
        JsonStream {
            opens_lists: false,
            ..JsonStream::new()
        }
    }

    /// Adds the next piece of the input; `None` is its end.
    pub fn push(&mut self, piece: Option<&[u8]>) {
        self.text.drain(..std::mem::take(&mut self.taken));
        self.has_ended = piece.is_none();
        self.text.extend_from_slice(piece.unwrap_or_default());
    }

    /// The bytes that wait for the end of their object.
    pub fn pending_bytes(&self) -> usize {
        self.text.len() - self.taken
    }

    /// The line on which the next object begins.
    pub fn line(&self) -> u64 {
        self.line_ends + 1
    }

    /// `None` if more input is needed, or all is taken. Nothing can be read after an error.
    pub fn next_object(&mut self) -> Option<Part<'_>> {
        self.skip_separators();
        let (line, start) = (self.line(), self.taken);
        let rest = &self.text[start..];
        let is_last = self.has_ended;

        // An unclosed object would swallow all later ones. Checking at each doubling keeps the time linear.
        let mut is_invalid = || {
            let is_due = rest.len() >= 2 * self.checked;
            if is_due {
                self.checked = rest.len();
            }
            is_due && cannot_be_completed(rest)
        };
        let length = self
            .scan
            .length(rest)
            .or_else(|| (is_last || is_invalid()).then_some(rest.len()));

        let object = match length {
            Some(length @ 1..) => {
                self.take(length);
                Ok(&self.text[start..start + length])
            }
            _ if is_last && self.is_in_list => {
                Err("the input ends before the ] of its list".to_owned())
            }
            _ => return None,
        };
        Some(Part { line, object })
    }

    /// Joined files have a byte order mark each.
    fn skip_separators(&mut self) {
        loop {
            let rest = &self.text[self.taken..];
            let length = match (rest.first(), self.is_in_list) {
                (Some(b'['), false) | (Some(b']'), true) if self.opens_lists => {
                    self.is_in_list = !self.is_in_list;
                    1
                }
                (Some(b','), true) => 1,
                (Some(byte), _) if byte.is_ascii_whitespace() => 1,
                _ if rest.starts_with(BYTE_ORDER_MARK) => BYTE_ORDER_MARK.len(),
                _ => return,
            };
            self.take(length);
        }
    }

    fn take(&mut self, length: usize) {
        let bytes = &self.text[self.taken..self.taken + length];
        for at in memchr::memchr2_iter(b'\n', b'\r', bytes) {
            let is_after_cr = at
                .checked_sub(1)
                .map_or(self.is_after_cr, |it| bytes[it] == b'\r');
            self.line_ends += u64::from(bytes[at] == b'\r' || !is_after_cr);
        }
        self.is_after_cr = bytes.ends_with(b"\r");
        self.taken += length;
        self.scan = Scan::default();
        self.checked = 0;
    }
}

fn cannot_be_completed(start: &[u8]) -> bool {
    // The parser calls a number invalid that is cut off after one of these.
    !start.last().is_some_and(|it| b"-+.eE".contains(it))
        && !BYTE_ORDER_MARK.starts_with(start)
        && serde_json::from_slice::<IgnoredAny>(start).is_err_and(|error| !error.is_eof())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use highwater_base::prng::Prng;

    use super::*;
    use crate::{record_json, text_stream};

    /// The line and value of each record, up to the first error.
    fn read(input: &[u8], piece_bytes: usize) -> Vec<(u64, Result<String, String>)> {
        let (mut stream, mut found) = (JsonStream::new(), Vec::new());
        let mut text = Vec::new();
        let decoded = text_stream::as_utf8(input).and_then(|mut it| it.read_to_end(&mut text));
        let end = decoded.is_ok().then_some(None);
        for piece in text.chunks(piece_bytes).map(Some).chain(end) {
            stream.push(piece);
            while let Some(Part { line, object }) = stream.next_object() {
                let value = object
                    .and_then(record_json::parse)
                    .map(|it| it.value.unwrap_or_default());
                found.push((
                    line,
                    value.map(|it| String::from_utf8_lossy(&it).into_owned()),
                ));
                if found.last().is_some_and(|(_, value)| value.is_err()) {
                    return found;
                }
            }
        }
        found.extend(
            decoded
                .err()
                .map(|why| (stream.line(), Err(why.to_string()))),
        );
        found
    }

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(order)
            .collect()
    }

    const SAMPLE: &str = "{\"value\": \"a}\\\"\"}\n\n{\n  \"value\": \"🌊\"\n}\n\
                          [{\"value\": -1.5e+3},\n {\"value\": [2, true, null, \"\\u00e4\"]}]";

    #[test]
    fn every_encoding_line_ending_and_division_gives_the_same_records() {
        let expected = [
            (1, "a}\""),
            (3, "🌊"),
            (6, "-1.5e+3"),
            (7, r#"[2, true, null, "\u00e4"]"#),
        ];
        let expected = expected.map(|(line, value)| (line, Ok(value.to_owned())));
        for ending in ["\n", "\r\n", "\r"] {
            let text = SAMPLE.replace('\n', ending);
            for input in [
                format!("\u{feff}{text}{ending}").into_bytes(),
                utf16(&text, u16::to_le_bytes),
                utf16(&text, u16::to_be_bytes),
                text.into_bytes(),
            ] {
                for piece_bytes in 1..=input.len() {
                    assert_eq!(
                        read(&input, piece_bytes),
                        expected,
                        "{input:?} by {piece_bytes}"
                    );
                }
            }
        }
    }

    #[test]
    fn an_error_names_the_line_of_its_object_and_comes_after_the_records_before_it() {
        let first = "{\"value\": 1}\n";
        let mut odd = utf16(first, u16::to_le_bytes);
        odd.push(b'{');
        let after = |rest: &str| format!("{first}{rest}").into_bytes();
        for (input, why) in [
            (after("{\"value\": 2\n{\"value\": 3}\n"), "no JSON object"),
            (after("{\"value\":\n"), "no JSON object"),
            (after("7"), "no JSON object"),
            (after("]"), "no JSON object"),
            (after("["), "the ] of its list"),
            (odd, "invalid UTF-16"),
            (after("{\0}\0"), "save the input as UTF-8"),
            (after("\0{\0}"), "save the input as UTF-8"),
            (
                [&after("")[..], b"{\"value\": \"\xe4\"}"].concat(),
                "save the input as UTF-8",
            ),
        ] {
            let found = read(&input, 5);
            assert_eq!(found[0], (1, Ok("1".to_owned())));
            assert!(
                matches!(&found[1..], [(2, Err(it))] if it.contains(why)),
                "{found:?}"
            );
        }
    }

    #[test]
    fn the_values_of_a_schema_may_be_lists_and_numbers() {
        let values = ["[1,\n 2]", "-1234.5", "\"a b\"", "null", "56"];
        for piece_bytes in 1..30 {
            let (mut stream, mut found) = (JsonStream::of_values(), Vec::new());
            for piece in values
                .join("\n\n")
                .as_bytes()
                .chunks(piece_bytes)
                .map(Some)
                .chain([None])
            {
                stream.push(piece);
                while let Some(part) = stream.next_object() {
                    found.push(part.object.unwrap().to_vec());
                }
            }
            assert_eq!(found, values.map(str::as_bytes));
        }
    }

    #[test]
    fn an_unclosed_object_fails_before_the_input_ends() {
        let mut stream = JsonStream::new();
        stream.push(Some(b"{\"value\": 2\n"));
        assert!(stream.next_object().is_none());
        stream.push(Some(b"{\"value\": 3}\n"));
        assert!(
            stream
                .next_object()
                .unwrap()
                .object
                .and_then(record_json::parse)
                .is_err()
        );
    }

    #[test]
    fn corrupt_input_gives_the_same_records_however_it_is_divided() {
        let mut prng = Prng::new(1);
        let records = |found: Vec<(u64, Result<String, String>)>| {
            Vec::from_iter(found.into_iter().map(|(line, value)| (line, value.ok())))
        };
        for _ in 0..2_000 {
            let mut input = match prng.below(2) {
                0 => SAMPLE.as_bytes().to_vec(),
                _ => utf16(SAMPLE, u16::to_le_bytes),
            };
            for _ in 0..=prng.below(3) {
                let at = prng.below(input.len() as u64) as usize;
                input[at] = b"{}[],:\"\\\r\n0\xd8\xef\xff"[prng.below(14) as usize];
            }
            let divided = read(&input, 1 + prng.below(9) as usize);
            assert_eq!(
                records(divided),
                records(read(&input, input.len())),
                "{input:?}"
            );
        }
    }
}
