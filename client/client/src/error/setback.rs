//! Work that is retried in the background: when to try again, and when to tell the application.

use highwater_base::Now;

use super::{Action, ClientError};

/// The wait before another attempt doubles from the first to the second.
pub(crate) const BACKOFF_MIN_MS: u64 = 50;
pub(crate) const BACKOFF_MAX_MS: u64 = 1_000;
/// An error that needs a person is reported once it has lasted this long, and then this often.
pub(crate) const REPORT_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Setback {
    /// Why the next attempt waits, until one succeeds.
    pub trouble: Option<ClientError>,
    pub retry_at_ns: u64,
    backoff_ms: u64,
    report: Option<ClientError>,
    report_at_ns: Option<u64>,
    has_worked: bool,
}

impl Setback {
    /// Plans another attempt after an error for which the table has `action`.
    pub fn failed(&mut self, now: Now, action: Action, error: ClientError) {
        if !action.passes() {
            // What has never worked is probably set up wrongly. Otherwise a right may be about to return.
            let patience_ms = if self.has_worked { REPORT_MS } else { 0 };
            if now.reached(*self.report_at_ns.get_or_insert(now.plus_ms(patience_ms))) {
                self.report = Some(error.clone());
                self.report_at_ns = Some(now.plus_ms(REPORT_MS));
            }
        }

        self.backoff_ms = (self.backoff_ms * 2).clamp(BACKOFF_MIN_MS, BACKOFF_MAX_MS);
        self.retry_at_ns = now.plus_ms(self.backoff_ms);
        self.trouble = Some(error);
    }

    /// A step on the way has succeeded, which says nothing about the rights for the next one.
    pub fn progressed(&mut self) {
        self.backoff_ms = 0;
        self.trouble = None;
    }

    /// The work itself has succeeded.
    pub fn succeeded(&mut self) {
        self.progressed();
        self.report = None;
        self.report_at_ns = None;
        self.has_worked = true;
    }

    /// Returns an error that is due for the application, once.
    pub fn take_report(&mut self) -> Result<(), ClientError> {
        self.report.take().map_or(Ok(()), Err)
    }
}
