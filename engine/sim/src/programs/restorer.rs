//! Restores a bucket, and compares what `read_committed` consumers get from the two clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_base::prng::Prng;
use highwater_client::calls::{OffsetFetch, OffsetSpec};
use highwater_client::consumer::{ConsumerSettings, Start};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::{Client, ConsumerHandle, ProducerHandle};
use highwater_client::group::TopicPartition;
use highwater_client::{FetchedRecord, Isolation, RecordToSend};
use highwater_restore::{Options, Report, Source};

use super::transactional::{GROUP, PAYMENTS, RECEIPTS};
use super::{connect, patiently, producer_settings};
use crate::bucket::Link;
use crate::client::TOPIC;
use crate::lan::Lan;
use crate::scene::Shared;

#[derive(Debug, Default)]
struct Log {
    start: i64,
    records: BTreeMap<i64, FetchedRecord>,
}

impl Log {
    fn table(&self, from: i64) -> BTreeMap<&Option<Vec<u8>>, i64> {
        let mut table = BTreeMap::new();
        for (offset, it) in self.records.range(from..) {
            if it.value.is_some() {
                table.insert(&it.key, *offset);
            } else {
                table.remove(&it.key);
            }
        }
        table
    }
}

/// The records of the main topics, and the offsets of the processors.
#[derive(Debug, Default)]
pub struct Contents {
    logs: BTreeMap<(&'static str, i32), Log>,
    compacted: Vec<&'static str>,
    offsets: BTreeMap<TopicPartition, i64>,
}

async fn connect_with_metadata(scene: &Shared) -> Client<Lan> {
    let client = connect(scene).await;
    patiently("listing topics", async || client.refresh(None).await).await;
    client
}

impl Contents {
    pub fn is_empty(&self) -> bool {
        self.logs.values().all(|it| it.records.is_empty())
    }

    pub async fn read(scene: Shared) -> Contents {
        let client = connect_with_metadata(&scene).await;
        let shape = scene.borrow().shape.clone();
        let mut all = Contents::default();
        all.compacted.extend(shape.compacted.map(|_| TOPIC));
        all.compacted.extend(
            shape
                .transactions
                .filter(|it| it.is_compacted)
                .map(|_| RECEIPTS),
        );
        for topic in [TOPIC, PAYMENTS, RECEIPTS] {
            let Ok(count) = client.with_metadata(|it| it.partition_count(topic)) else {
                continue;
            };
            let partitions = Vec::from_iter(0..count);
            let consumer = patiently("consuming", async || {
                let mut settings = ConsumerSettings::default();
                settings.out_of_range = Some(OffsetSpec::Beginning);
                settings.isolation = Isolation::ReadCommitted;
                ConsumerHandle::start(
                    &client,
                    settings,
                    topic,
                    &partitions,
                    Start::At(OffsetSpec::Beginning),
                )
                .await
            })
            .await;
            while let Some(fetched) = consumer.next_before_end().await.expect("all can be read") {
                all.logs
                    .entry((topic, fetched.partition))
                    .or_default()
                    .records
                    .extend(fetched.records.into_iter().map(|it| (it.offset, it)));
            }
            for partition in partitions {
                check_offsets(
                    &client,
                    topic,
                    partition,
                    all.logs.entry((topic, partition)).or_default(),
                )
                .await;
            }
        }
        let call = OffsetFetch {
            group: GROUP.to_owned(),
            partitions: None,
            require_stable: true,
        };
        if all.logs.contains_key(&(PAYMENTS, 0)) {
            all.offsets.extend(
                patiently("fetching offsets", async || {
                    client.call_coordinator(GROUP, &call).await
                })
                .await
                .into_iter()
                .map(|(at, it)| (at, it.offset)),
            );
        }
        all
    }

    /// Checks that each partition is a prefix of the original, or all of it. Returns the number of records.
    pub fn compare(&self, original: &Contents, report: &Report, is_complete: bool) -> u64 {
        for (at @ (topic, partition), log) in &self.logs {
            let whole = &original.logs[at];
            let row = report
                .partitions
                .iter()
                .find(|it| it.topic == *topic && it.partition == *partition)
                .expect("it is reported");
            let end = if is_complete {
                i64::MAX
            } else {
                // Beyond that, `check_cut` decides which transactions have to be there.
                row.first_aborted
                    .unwrap_or(row.end)
                    .min(row.end)
                    .max(whole.start)
            };
            let is_compacted = original.compacted.contains(topic);
            let table = whole.table(whole.start);
            for (offset, record) in whole
                .records
                .range(whole.start..end)
                .filter(|(offset, it)| !is_compacted || table.get(&it.key) == Some(offset))
            {
                assert!(
                    log.records.get(offset) == Some(record),
                    "{at:?} is restored without offset {offset}"
                );
            }
            if !is_compacted || *topic == RECEIPTS {
                let extra = log
                    .records
                    .range(whole.start..)
                    .map(|(offset, _)| offset)
                    .find(|it| !whole.records.contains_key(it));
                assert_eq!(extra, None, "{at:?} is restored with an aborted record");
            } else if is_complete {
                assert_eq!(log.table(whole.start), table, "the keys of {at:?}");
            }
        }
        assert!(
            self.offsets
                .iter()
                .all(|(at, it)| *it <= original.offsets[at]),
            "a group skips records"
        );
        assert!(
            !is_complete
                || self.offsets == original.offsets && self.logs.len() == original.logs.len(),
            "{:?} are restored of {:?}",
            self.offsets,
            original.offsets
        );
        self.logs.values().map(|it| it.records.len() as u64).sum()
    }
}

/// The partition of a reported loss, if that says that the partition has no head at all.
fn absent_partition(loss: &str) -> Option<&str> {
    let (_, rest) = loss.split_once("any records: ")?;
    Some(rest.split_once(" is missing from the bucket")?.0)
}

/// Restores the bucket. `None` if it has no catalog yet.
///
/// A restore tells a new partition from one that has lost its heads by the wall clock. After a jump of
/// that clock it may ask for `--accept-loss`, but only for partitions that never had a head.
pub async fn restore(scene: Shared, seed: u64, had_wrong_clock: bool) -> Option<Report> {
    let with_head = BTreeSet::from_iter(scene.borrow().bucket.partitions.keys().cloned());
    let mut options = Options {
        replication_factor: Some(scene.borrow().shape.nodes as i32),
        ..Options::default()
    };
    let report = run_command(scene, seed, &mut options, had_wrong_clock).await?;

    if options.accepts_loss {
        for loss in &report.losses {
            let is_new = absent_partition(loss).is_some_and(|it| !with_head.contains(it));
            assert!(is_new, "the restore lacks {loss}");
        }
    }
    Some(report)
}

/// The operator's command is killed at times, and run again.
async fn run_command(
    scene: Shared,
    seed: u64,
    options: &mut Options,
    may_accept_absence: bool,
) -> Option<Report> {
    let mut prng = Prng::new(seed);
    let bucket = Link::new(&scene, None, prng.next_u64());
    loop {
        let is_disturbed = scene.borrow().is_busy;
        let client = connect(&scene).await;
        let attempt = async || {
            highwater_restore::restore(
                &client,
                &bucket,
                Source::read::<Lan>(&bucket, &[], None).await?,
                options,
            )
            .await
        };
        let timeout = Duration::from_millis(if is_disturbed {
            prng.below(800)
        } else {
            30_000
        });
        let error = match Lan::timeout(timeout, attempt()).await {
            Some(Ok(report)) => return Some(report),
            Some(Err(error)) => error.to_string(),
            None => continue,
        };
        scene
            .borrow()
            .note(|| format!("the restore fails: {error}"));
        if error.contains("has no catalog") {
            return None;
        }
        options.accepts_loss |= may_accept_absence && absent_partition(&error).is_some();
        if error.contains("already owns a bucket")
            && let Ok(source) = Source::read::<Lan>(&bucket, &[], None).await
        {
            // The restore has ended, so a checkpoint is the new cluster's, and says nothing of its cut.
            let mut report = highwater_restore::plan(&source, options).ok()?;
            report.checkpoint_ms = None;
            return Some(report);
        }
        Lan::sleep(Duration::from_millis(100)).await;
    }
}

pub async fn continue_topic(scene: Shared) {
    let client = connect_with_metadata(&scene).await;
    let producer = ProducerHandle::start(&client, producer_settings(), |it| {
        assert!(it.outcome.is_ok(), "{it:?}")
    });
    let record = RecordToSend {
        key: Some(b"restored"),
        ..RecordToSend::default()
    };
    if client.with_metadata(|it| it.topic(TOPIC).is_some()) {
        patiently("sending", async || producer.send(TOPIC, &record).await).await;
    }
    producer.flush().await;
}

/// Notes the start of a log that was read, and looks one of its records up by time.
async fn check_offsets(client: &Client<Lan>, topic: &str, partition: i32, log: &mut Log) {
    let offset_of = async |spec| {
        patiently("listing offsets", async || {
            client.list_offsets(topic, spec).await?[&partition].clone()
        })
        .await
    };

    log.start = offset_of(OffsetSpec::Beginning).await.unwrap_or(0);
    // Compaction may go on meanwhile.
    let is_uncompacted = log.records.values().all(|it| it.key.is_none());
    let mut records = log.records.range(log.start..).map(|(_, it)| it);
    if let Some(middle) = records
        .clone()
        .nth(log.records.len() / 2)
        .filter(|_| topic == TOPIC && is_uncompacted)
    {
        let first = records
            .find(|it| it.timestamp >= middle.timestamp)
            .map(|it| it.offset);
        assert_eq!(
            offset_of(OffsetSpec::Timestamp(middle.timestamp)).await,
            first,
            "a lookup by time"
        );
    }
}
