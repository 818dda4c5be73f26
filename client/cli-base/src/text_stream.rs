//! Text input of any length, such as the JSON that Windows PowerShell redirects as UTF-16.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use encoding_rs::Encoding;
use encoding_rs_io::DecodeReaderBytesBuilder;

/// The length of the byte order mark of UTF-16.
const MARK_BYTES: usize = 2;
/// What the decoder writes for invalid input.
const REPLACEMENT: &[u8] = "\u{fffd}".as_bytes();

/// Transcodes UTF-16 with a byte order mark to UTF-8. Any other input passes unchanged and is checked by
/// its parser, because kcat prints binary data into its JSON.
///
/// Invalid UTF-16 gives an error of the kind `InvalidData`, after the text before it has been read.
///
/// # Errors
/// The start of the input cannot be read. This function waits for it.
pub fn as_utf8<'a>(mut source: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut start = Vec::new();
    (&mut source)
        .take(MARK_BYTES as u64)
        .read_to_end(&mut start)?;
    // A terminal reports its end only once, so it must not be read again.
    if start.len() < MARK_BYTES {
        return Ok(Box::new(Cursor::new(start)));
    }

    let marked = Encoding::for_bom(&start);
    let whole = Cursor::new(start).chain(source);
    let Some((utf16, _)) = marked else {
        return Ok(Box::new(whole));
    };
    let decoder = DecodeReaderBytesBuilder::new()
        .encoding(Some(utf16))
        .build(whole);
    Ok(Box::new(WithoutReplacements(BufReader::new(decoder))))
}

/// Turns the decoder's first replacement character into an error. The decoder has no other way to report
/// invalid input, so one that the input itself contains is rejected too.
///
/// The buffer is needed because the decoder divides a character between two small reads.
struct WithoutReplacements<R>(BufReader<R>);

impl<R: Read> Read for WithoutReplacements<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let text = self.0.fill_buf()?;
        if text.starts_with(REPLACEMENT) {
            let why = "invalid UTF-16, or the character U+FFFD; save the input as UTF-8";
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }

        let valid = memchr::memmem::find(text, REPLACEMENT).unwrap_or(text.len());
        let count = (&text[..valid]).read(buffer)?;
        self.0.consume(count);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    /// A pipe that delivers its bytes in pieces of one size.
    struct Pipe<'a>(&'a [u8], usize);

    impl Read for Pipe<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            (&mut self.0).take(self.1 as u64).read(buffer)
        }
    }

    /// Returns what was read, and the kind of the error that followed it.
    fn read(input: &[u8], piece_bytes: usize) -> (Vec<u8>, Option<io::ErrorKind>) {
        let mut read = Vec::new();
        let mut reader = as_utf8(Pipe(input, piece_bytes)).expect("the start is readable");
        let error = reader.read_to_end(&mut read).err();
        (read, error.map(|it| it.kind()))
    }

    #[test]
    fn input_without_the_mark_of_utf16_passes_unchanged() {
        for input in [
            &b""[..],
            b"7",
            b"7\n",
            b"\xe4\0\xff\xfe",
            "\u{feff}\u{fffd}".as_bytes(),
        ] {
            assert_eq!(read(input, 1), (input.to_vec(), None));
        }
    }

    #[test]
    fn utf16_is_read_up_to_its_first_fault_however_it_arrives() {
        for seed in 0..300 {
            let mut prng = Prng::new(seed);
            let length = [prng.below(8), prng.below(6_000)][usize::from(seed % 10 == 0)];
            let text: String = (0..length)
                .map(|_| ['a', '\n', 'ä', '水', '🌊'][prng.below(5) as usize])
                .collect();
            let order = [u16::to_le_bytes, u16::to_be_bytes][prng.below(2) as usize];
            let valid: Vec<u8> = format!("\u{feff}{text}")
                .encode_utf16()
                .flat_map(order)
                .collect();
            let piece_bytes = [1, 2, 3, 7, 1 << 20][prng.below(5) as usize];
            let text = text.into_bytes();

            assert_eq!(
                read(&valid, piece_bytes),
                (text.clone(), None),
                "seed {seed}"
            );

            let surrogate = order(0xd800 + prng.below(0x800) as u16);
            let before_more = [surrogate, order(0x61)].concat();
            for fault in [&b"a"[..], &surrogate, &before_more] {
                assert_eq!(
                    read(&[&valid, fault].concat(), piece_bytes),
                    (text.clone(), Some(io::ErrorKind::InvalidData)),
                    "seed {seed}, {fault:?}"
                );
            }
        }
    }
}
