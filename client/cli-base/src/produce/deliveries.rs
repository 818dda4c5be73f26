//! What became of the records that were sent: counted, and reported on request.

use std::fmt::Write as _;
use std::io;

use highwater_client::ClientError;
use highwater_client::producer::Delivery;
use serde_json::json;

use crate::CommandError;
use crate::output::{counted, print};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reports {
    None,
    Lines,
    Json,
}

#[derive(Debug)]
pub(super) struct Deliveries {
    pub delivered: u64,
    pub failed: u64,
    first_error: Option<ClientError>,
    reports: Reports,
    /// Reports end with it, and records go on: the input cannot be had again.
    report_error: Option<io::Error>,
}

impl Deliveries {
    pub fn new(reports: Reports) -> Deliveries {
        Deliveries {
            delivered: 0,
            failed: 0,
            first_error: None,
            reports,
            report_error: None,
        }
    }

    pub fn count(&mut self, delivery: &Delivery) {
        let records = delivery.tokens.len() as u64;
        match &delivery.outcome {
            Ok(receipt) => {
                self.delivered += records;
                if self.reports != Reports::None && self.report_error.is_none() {
                    self.report_error = print(&self.lines(delivery, receipt.base_offset)).err();
                }
            }
            Err(error) => {
                self.failed += records;
                self.first_error.get_or_insert_with(|| error.clone());
            }
        }
    }

    /// The broker tells no offset with acks=0, nor for a batch that it had already.
    fn lines(&self, delivery: &Delivery, base_offset: Option<i64>) -> String {
        let (topic, partition) = (&*delivery.topic, delivery.partition);
        let mut text = String::new();
        for (token, at) in delivery.tokens.iter().zip(0..) {
            let (record, offset) = (token + 1, base_offset.map(|base| base + at));
            let _ = match self.reports {
                Reports::Json => {
                    let report = json!({
                        "topic": topic, "partition": partition, "offset": offset, "record": record,
                    });
                    writeln!(text, "{report}")
                }
                Reports::Lines | Reports::None => {
                    writeln!(
                        text,
                        "{topic} {partition} {} {record}",
                        offset.unwrap_or(-1)
                    )
                }
            };
        }
        text
    }

    /// Whether all records were delivered. `trouble` is why the last ones had to wait.
    pub fn require_all(&self, trouble: Option<ClientError>) -> Result<(), CommandError> {
        let Some(error) = &self.first_error else {
            return Ok(());
        };
        let trouble = match (error, trouble) {
            (ClientError::DeliveryTimeout { .. }, Some(trouble)) => format!(" ({trouble})"),
            _ => String::new(),
        };
        let failed = counted(self.failed, "record");
        Err(CommandError::Failed(format!(
            "{failed} not delivered; the first because: {error}{trouble}"
        )))
    }

    pub fn require_reported(&mut self) -> io::Result<()> {
        self.report_error.take().map_or(Ok(()), Err)
    }
}
