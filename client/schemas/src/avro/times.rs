//! Avro's dates and times in ISO 8601.

use apache_avro::Schema;
use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const DAY_NS: i128 = 86_400_000_000_000;

enum Form {
    Date,
    Time,
    Instant,
    Local,
}

/// What the number of a logical type counts.
pub(super) struct Unit {
    form: Form,
    ns: i128,
}

impl Unit {
    pub fn of(schema: &Schema) -> Option<Unit> {
        let (form, ns) = match schema {
            Schema::Date => (Form::Date, DAY_NS),
            Schema::TimeMillis => (Form::Time, 1_000_000),
            Schema::TimeMicros => (Form::Time, 1000),
            Schema::TimestampMillis => (Form::Instant, 1_000_000),
            Schema::TimestampMicros => (Form::Instant, 1000),
            Schema::TimestampNanos => (Form::Instant, 1),
            Schema::LocalTimestampMillis => (Form::Local, 1_000_000),
            Schema::LocalTimestampMicros => (Form::Local, 1000),
            Schema::LocalTimestampNanos => (Form::Local, 1),
            _ => return None,
        };
        Some(Unit { form, ns })
    }

    /// `None` if the number is beyond the calendar or the day.
    pub fn text(&self, number: i64) -> Option<String> {
        let ns = i128::from(number) * self.ns;
        let it = EPOCH
            .checked_add(SignedDuration::new(
                (ns / 1_000_000_000).try_into().ok()?,
                (ns % 1_000_000_000) as i32,
            ))
            .ok()?;
        match self.form {
            Form::Date => Some(it.date().to_string()),
            Form::Time => (0..DAY_NS).contains(&ns).then(|| it.time().to_string()),
            Form::Instant => Some(format!("{it}Z")),
            Form::Local => Some(it.to_string()),
        }
    }

    /// `None` also if the text is finer than the unit, or has a leap second or an offset that would
    /// be dropped.
    pub fn number(&self, text: &str) -> Option<i64> {
        if text.contains(":60") {
            return None;
        }

        let civil = |text: &str| {
            Pieces::parse(text)
                .ok()
                .filter(|pieces| pieces.offset().is_none())?;
            Some(
                text.parse::<DateTime>()
                    .ok()?
                    .duration_since(EPOCH)
                    .as_nanos(),
            )
        };
        let ns = match self.form {
            Form::Date | Form::Local => civil(text)?,
            Form::Time => civil(&format!("1970-01-01T{text}"))?,
            // A `Timestamp` ends before the last day of 9999, which often stands for "never".
            Form::Instant if let Some(utc) = text.strip_suffix('Z') => civil(utc)?,
            Form::Instant => text.parse::<jiff::Timestamp>().ok()?.as_nanosecond(),
        };
        (ns / self.ns).try_into().ok().filter(|_| ns % self.ns == 0)
    }
}
