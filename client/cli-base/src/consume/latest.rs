//! `--latest-per-key`: reads everything first, and then gives out the last record of each key.
//!
//! Offsets order records only within a partition. A key that occurs in several has a row for each, as it
//! has after compaction.

use std::collections::BTreeMap;
use std::rc::Rc;

use highwater_client::consumer::Fetched;
use highwater_client::{ClientError, FetchedRecord};

use super::{Polled, Reader};
use crate::CommandError;

/// The most rows that are printed at once.
const ROWS_MAX: usize = 1024;

pub(super) struct Latest<R> {
    source: R,
    is_read: bool,
    /// By topic, key and partition.
    rows: BTreeMap<(Rc<str>, Vec<u8>, i32), FetchedRecord>,
}

impl<R: Reader> Latest<R> {
    pub fn of(source: R) -> Latest<R> {
        Latest {
            source,
            is_read: false,
            rows: BTreeMap::new(),
        }
    }

    fn take(
        &mut self,
        Fetched {
            topic,
            partition,
            records,
            ..
        }: Fetched,
    ) {
        for mut record in records {
            let Some(key) = record.key.take() else {
                continue;
            };
            let row = (Rc::clone(&topic), key, partition);
            match record.value {
                Some(_) => self.rows.insert(row, record),
                None => self.rows.remove(&row),
            };
        }
    }

    /// The next rows, as long as they are of one partition.
    fn next_rows(&mut self) -> Option<Fetched> {
        let (topic, _, partition) = self.rows.first_key_value()?.0.clone();
        let mut records = Vec::new();
        while let Some(row) = self
            .rows
            .first_entry()
            .filter(|it| (&it.key().0, it.key().2) == (&topic, partition))
            && records.len() < ROWS_MAX
        {
            let ((_, key, _), record) = row.remove_entry();
            records.push(FetchedRecord {
                key: Some(key),
                ..record
            });
        }
        Some(Fetched {
            topic,
            partition,
            records,
            batch: Vec::new(),
        })
    }
}

impl<R: Reader> Reader for Latest<R> {
    async fn poll(&mut self) -> Result<Polled, CommandError> {
        if !self.is_read {
            match self.source.poll().await? {
                Polled::Records(fetched) => {
                    let (topic, partition) = (Rc::clone(&fetched.topic), fetched.partition);
                    self.take(fetched);
                    // It is progress, with nothing to print yet.
                    return Ok(Polled::Records(Fetched {
                        topic,
                        partition,
                        records: Vec::new(),
                        batch: Vec::new(),
                    }));
                }
                Polled::Nothing => return Ok(Polled::Nothing),
                Polled::End => self.is_read = true,
            }
        }
        Ok(self.next_rows().map_or(Polled::End, Polled::Records))
    }

    async fn pass_open_transactions(&mut self) -> Result<bool, ClientError> {
        self.source.pass_open_transactions().await
    }

    async fn report_left_out(&self) -> Result<(), CommandError> {
        self.source.report_left_out().await
    }

    fn topics(&self) -> Vec<String> {
        self.source.topics()
    }

    fn trouble(&self) -> Option<ClientError> {
        self.source.trouble()
    }

    fn lag(&self) -> u64 {
        self.source.lag()
    }
}
