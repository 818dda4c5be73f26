//! Reads the [`Cut`] of a restored cluster, and the one that a restore would give at any moment of a run.

use std::collections::BTreeMap;
use std::pin::Pin;

use highwater_base::TopicId;
use highwater_base::prng::Prng;
use highwater_base::record_batch::{HEADER_BYTES, batches_in};
use highwater_client::RecordToSend;
use highwater_client::calls::{CommittedOffset, OffsetCommit, OffsetFetch, OffsetSpec};
use highwater_client::driver::any_runtime::ProducerHandle;
use highwater_client::group::TopicPartition;
use highwater_groups::{LogKey, OFFSETS_TOPIC, StoredOffset, decode_log_key};
use highwater_meta::catalog::Catalog;
use highwater_tiering::bucket::{Operation, Reply};
use highwater_tiering::catalog::{self, CATALOG};
use highwater_tiering::chain::Version;
use highwater_tiering::checkpoint::{self, Kept};
use highwater_tiering::format::{Prefix, unseal};
use highwater_tiering::lineage::with_aborted;
use highwater_tiering::object::Node;
use highwater_tiering::{Bucket, TierError, head};
use highwater_wire::records::{Record, RecordIterator};

use super::transactional::{
    GROUP, PAYMENTS, RECEIPTS, connect_with_topics, payment_of, payment_of_key, reader,
};
use super::{connect, is_busy, make_topic, patiently, pause, producer_settings};
use crate::client::new_topic;
use crate::oracle::cut::Cut;
use crate::scene::Shared;

/// The group and the output of the job without transactions.
const REMINDERS: &str = "reminders";

/// A job without transactions: it commits once its output is acknowledged. The metadata of each commit
/// is the end of that output, because a restore lowers an offset that is beyond the input.
pub async fn remind(scene: Shared, mut prng: Prng) {
    let client = connect_with_topics(&scene, 0).await;
    let mut create = new_topic(&scene.borrow(), REMINDERS, 1);
    create
        .configs
        .push(("retention.ms".to_owned(), "-1".to_owned()));
    make_topic(&scene, &client, &create).await;
    let producer = ProducerHandle::start(&client, producer_settings(), |delivery| {
        assert!(delivery.outcome.is_ok(), "{delivery:?}");
    });

    for end in (1..).take_while(|_: &i64| is_busy(&scene)) {
        patiently("sending", async || {
            producer.send(REMINDERS, &RecordToSend::default()).await
        })
        .await;
        producer.flush().await;

        let offset = CommittedOffset {
            metadata: Some(end.to_string()),
            ..CommittedOffset::at(0)
        };
        let commit = OffsetCommit {
            group: REMINDERS.to_owned(),
            generation: -1,
            member_id: String::new(),
            instance_id: None,
            offsets: [(TopicPartition::new(PAYMENTS, 0), offset)].into(),
        };
        // The next commit makes up for one that fails.
        let _ = client.call_coordinator(REMINDERS, &commit).await;
        pause(&mut prng, 10).await;
    }
}

fn note_commit(cut: &mut Cut, group: &str, partition: i32, offset: i64, metadata: &str) {
    if group == GROUP {
        cut.processed.insert(partition, offset);
    } else if group == REMINDERS {
        cut.committed_output_end = metadata.parse().expect("the job has written a number");
    }
}

/// Reads a restored cluster as its applications would.
pub async fn read_restored(scene: Shared) -> Cut {
    let client = connect(&scene).await;
    patiently("listing topics", async || client.refresh(None).await).await;
    let exists = |topic: &&str| client.with_metadata(|known| known.topic(topic).is_some());

    let mut cut = Cut::default();
    for topic in [PAYMENTS, RECEIPTS].into_iter().filter(exists) {
        let consumer = reader(&client, topic, None).await;
        while let Some(fetched) = consumer.next_before_end().await.expect("all can be read") {
            for record in &fetched.records {
                match topic {
                    PAYMENTS => {
                        cut.payments
                            .push((fetched.partition, record.offset, payment_of(record)))
                    }
                    _ => cut.receipts.push(payment_of(record)),
                }
            }
        }
    }
    if exists(&REMINDERS) {
        let end = async || client.list_offsets(REMINDERS, OffsetSpec::End).await?[&0].clone();
        cut.output_end = patiently("reading an end", end)
            .await
            .expect("a log has an end");
    }

    for group in [GROUP, REMINDERS] {
        let fetch = OffsetFetch {
            group: group.to_owned(),
            partitions: None,
            require_stable: true,
        };
        for (at, committed) in patiently("fetching offsets", async || {
            client.call_coordinator(group, &fetch).await
        })
        .await
        {
            note_commit(
                &mut cut,
                group,
                at.partition,
                committed.offset,
                &committed.metadata.unwrap_or_default(),
            );
        }
    }
    cut
}

/// A run has one restore, but a disaster may come at any moment. So this checks many of them.
pub async fn inspect(scene: Shared, mut prng: Prng) {
    while is_busy(&scene) {
        pause(&mut prng, 100).await;
        if let Some(cut) = read_bucket(&Frozen(&scene))
            .await
            .expect("the bucket can be restored")
        {
            cut.verify(&scene.borrow().oracle.transactions, "the last checkpoint");
        }
    }
}

/// The bucket without faults or delays, so nothing changes while it is read.
struct Frozen<'a>(&'a Shared);

impl Bucket for Frozen<'_> {
    fn request(
        &self,
        key: String,
        operation: Operation,
    ) -> Pin<Box<dyn Future<Output = Result<Reply, TierError>> + '_>> {
        Box::pin(std::future::ready(
            self.0.borrow_mut().bucket.perform(key, operation),
        ))
    }
}

/// `None` if a restore would warn that it has no checkpoint for some partition.
async fn read_bucket(bucket: &dyn Bucket) -> Result<Option<Cut>, TierError> {
    let sealed = Version::<catalog::Catalog>::latest(bucket, CATALOG).await?;
    if sealed.sequence == 0 {
        return Ok(None);
    }
    let catalog: Catalog = unseal(&sealed.body.0).expect("a valid catalog");
    let last = checkpoint::last(bucket, catalog.first_epoch).await?;
    let Some(checkpoint) = last.filter(|it| it.coordinators_left_out.is_empty()) else {
        return Ok(None);
    };

    let mut cut = Cut::default();
    let topics = BTreeMap::from_iter(catalog.topics.iter().map(|topic| (&topic.name[..], topic)));
    for topic in [PAYMENTS, RECEIPTS, REMINDERS, OFFSETS_TOPIC]
        .iter()
        .filter_map(|name| topics.get(name))
    {
        for partition in 0..topic.partitions {
            let Some(number) = topic.number else {
                return Ok(None);
            };
            let prefix = Prefix {
                topic: TopicId(topic.id),
                number,
                partition,
            };
            let kept = checkpoint.keeps(prefix, &head::read(bucket, prefix).await?.body);
            if kept.uncovered.is_some() {
                return Ok(None);
            }

            if topic.name != REMINDERS {
                visit(bucket, prefix, &kept, |record| {
                    note_record(&mut cut, &topic.name, partition, record)
                })
                .await?;
            } else if let Some(sampled) = checkpoint.topics.get(&topic.id) {
                // Later uploads do not count: one transaction in this partition would cut them off.
                cut.output_end = sampled.partitions[0]
                    .as_ref()
                    .map_or(0, |it| it.end)
                    .min(kept.span.end);
            }
        }
    }
    Ok(Some(cut))
}

fn note_record(cut: &mut Cut, topic: &str, partition: u32, record: &Record<'_>) {
    if topic == PAYMENTS {
        cut.payments
            .push((partition as i32, record.offset, payment_of_key(record.key)));
    } else if topic == RECEIPTS {
        cut.receipts.push(payment_of_key(record.key));
    } else if let Some(Ok(LogKey::Offset {
        group, partition, ..
    })) = record.key.map(decode_log_key)
        && let Some(value) = record.value
    {
        let stored = StoredOffset::decode(value).expect("a valid offset");
        note_commit(cut, group, partition, stored.offset, &stored.metadata);
    }
}

/// Visits the committed records that a restore keeps, in order.
async fn visit(
    bucket: &dyn Bucket,
    prefix: Prefix,
    kept: &Kept,
    mut take: impl FnMut(&Record<'_>),
) -> Result<(), TierError> {
    let mut open = Vec::from_iter(kept.span.extents.iter().rev().copied());
    while let Some(extent) = open.pop() {
        let node = Node::load(bucket, prefix, extent).await?;
        open.extend(node.children().iter().rev());
        let Node::Chunk(chunk) = node else { continue };

        let offsets = extent.from..extent.to.min(kept.span.end);
        let chunk = with_aborted(chunk, offsets.clone(), kept.aborted.iter().copied());
        let bytes = chunk.batches.bytes();
        for (header, place) in batches_in(bytes)
            .filter(|(header, _)| !header.is_control() && !chunk.is_aborted(header))
        {
            for record in RecordIterator::new(&header, &bytes[place][HEADER_BYTES..]) {
                let record = record.expect("a valid record");
                if offsets.contains(&record.offset) {
                    take(&record);
                }
            }
        }
    }
    Ok(())
}
