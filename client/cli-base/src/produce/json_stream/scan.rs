//! Finds the end of a JSON value without parsing it. It resumes where it has stopped, so a value that
//! arrives in many pieces is read once.

/// The progress within one value.
#[derive(Default)]
pub(super) struct Scan {
    /// After a backslash this may be beyond the text.
    position: usize,
    depth: usize,
    is_in_string: bool,
}

impl Scan {
    /// The length of the value with which `text` begins, once its end has come. It need not be valid.
    pub fn length(&mut self, text: &[u8]) -> Option<usize> {
        if !matches!(text.first()?, b'{' | b'[' | b'"') {
            let from = std::mem::replace(&mut self.position, text.len());
            return Some(from + text[from..].iter().position(u8::is_ascii_whitespace)?);
        }

        loop {
            let rest = text.get(self.position..)?;
            let found = match self.is_in_string {
                true => memchr::memchr2(b'"', b'\\', rest),
                false => rest
                    .iter()
                    .position(|byte| matches!(byte, b'{' | b'}' | b'[' | b']' | b'"')),
            };
            self.position += found.map_or(rest.len(), |at| at + 1);

            match rest[found?] {
                b'\\' => self.position += 1,
                b'"' => self.is_in_string = !self.is_in_string,
                b'{' | b'[' => self.depth += 1,
                _ => self.depth -= 1,
            }
            if self.depth == 0 && !self.is_in_string {
                return Some(self.position);
            }
        }
    }
}
