//! The fields of a human-readable log line, escaped: they contain names that clients choose.

use std::fmt;

use highwater_cli::printable;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

/// Formats fields as [`DefaultFields`] does, on one line and without control characters.
#[derive(Debug)]
pub(super) struct EscapedFields;

struct Escaping<'a>(Writer<'a>);

impl fmt::Write for Escaping<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.write_str(&printable::line(text))
    }
}

impl<'a> FormatFields<'a> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'a>, fields: R) -> fmt::Result {
        DefaultFields::new().format_fields(Writer::new(&mut Escaping(writer)), fields)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_name_cannot_forge_a_line_or_control_the_terminal() {
        let (mut reader, writer) = std::io::pipe().expect("a pipe");
        let subscriber = tracing_subscriber::fmt()
            .without_time()
            .with_ansi(false)
            .with_target(false)
            .fmt_fields(EscapedFields)
            .with_writer(Arc::new(writer))
            .finish();
        let name = "a\nb\x1b[2J";
        tracing::subscriber::with_default(subscriber, || {
            tracing::error!(group = %name, "{name} joined");
        });
        let mut log = String::new();
        reader.read_to_string(&mut log).expect("text");
        assert_eq!(log, "ERROR a\\nb\\x1b[2J joined group=a\\nb\\x1b[2J\n");
    }
}
