//! Reads everything with `read_committed`, and compares it with the promises. The load may continue.

use highwater_client::calls::{OffsetFetch, OffsetSpec};
use highwater_client::consumer::{ConsumerSettings, Start};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::ConsumerHandle;
use highwater_client::{ClientError, Isolation, Outcome};

use super::writer::{SMALL_BYTES, Transactor};
use super::{
    BACKOFF, BALANCES, EVENTS, ORDERS, RECORD_BYTES, RETENTION_BYTES, Session, USER_PARTITIONS,
};
use crate::lan::Lan;
use crate::oracle::endurance::{Address, Log, Stored, first_missing};

fn number_in(bytes: Option<&[u8]>) -> u64 {
    u64::from_be_bytes(
        *bytes
            .and_then(<[u8]>::first_chunk)
            .expect("keys and values begin with a number"),
    )
}

impl Session {
    pub async fn audit(&mut self) {
        for address in USER_PARTITIONS {
            let promised = self
                .promises()
                .logs
                .get(&address)
                .cloned()
                .unwrap_or_default();
            let end = promised.keys().next_back().map_or(0, |last| last + 1);
            let read = self
                .insist(async |session| session.read(address, end).await)
                .await;
            let mut start = 0;
            if address == EVENTS {
                start = read.keys().next().copied().unwrap_or(0);
                let kept = promised
                    .len()
                    .min((RETENTION_BYTES / RECORD_BYTES) as usize);
                assert!(
                    read.len() >= kept,
                    "retention leaves less than retention.bytes: {read:?}"
                );
            }
            assert_eq!(
                first_missing(&promised, &read, start),
                None,
                "an acknowledged offset of {address:?} is lost"
            );
        }
        let groups = self.promises().groups.clone();
        for group in groups {
            let call = OffsetFetch {
                group,
                partitions: None,
                require_stable: true,
            };
            let offsets = self
                .insist(async |session| {
                    session
                        .client()
                        .await
                        .call_coordinator(&call.group, &call)
                        .await
                })
                .await;
            for committed in offsets.values() {
                self.promises()
                    .check_visible(committed.offset as u64, || format!("group {}", call.group));
            }
        }
    }

    /// Reads up to the last stable offset, and waits until that is at least `end`.
    async fn read(&mut self, (topic, partition): Address, end: i64) -> Result<Log, ClientError> {
        let client = self.client().await;
        let mut settings = ConsumerSettings::default();
        settings.max_wait_ms = 50;
        settings.out_of_range = None;
        settings.isolation = Isolation::ReadCommitted;
        let consumer = ConsumerHandle::start(
            &client,
            settings,
            topic,
            &[partition],
            Start::At(OffsetSpec::Beginning),
        )
        .await?;
        let mut log = Log::new();
        loop {
            while let Some(fetched) = consumer.next_before_end().await? {
                for record in fetched.records {
                    let write = number_in(record.value.as_deref());
                    self.promises()
                        .check_visible(write, || format!("offset {} of {topic}", record.offset));
                    log.insert(
                        record.offset,
                        Stored {
                            key: number_in(record.key.as_deref()),
                            write,
                        },
                    );
                }
            }
            if consumer.position(topic, partition) >= Some(end) {
                return Ok(log);
            }
            Lan::sleep(BACKOFF).await;
        }
    }

    /// Starts a new producer for each transactional id, and commits a transaction with it.
    pub async fn commit_with_every_id(&mut self) {
        let ids = self.promises().transactional_ids.clone();
        for id in ids {
            self.insist(async |session| {
                let mut producer = Transactor::start(session, &id).await?;
                producer.send_everywhere(session).await?;
                producer.end(session, Outcome::Commit).await
            })
            .await;
        }
    }
}

impl Transactor {
    /// Adds a record in each transactional topic, and an offset.
    pub async fn send_everywhere(&mut self, session: &mut Session) -> Result<(), ClientError> {
        self.send(session, ORDERS, SMALL_BYTES).await?;
        self.send(session, BALANCES, SMALL_BYTES).await?;
        self.send_offset(session).await
    }
}
