//! Compares the records in the bucket with those on the replicas of a running cluster.
//!
//! A checksum only shows that a batch is consistent in itself, so each copy is compared with the bucket's.
//!
//! | the topic | a replica differs if |
//! |---|---|
//! | is not compacted | a batch has other bytes, apart from its leader epoch |
//! | is compacted | an offset has another record, or none although the replica has not compacted it |

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::{BatchHeader, batches_in};
use highwater_base::{Timestamp, TopicId};
use highwater_client::calls::{
    DescribeCompaction, DescribeLogDirs, DescribeReplicaLogs, DescribeTiers, FetchBatches,
    FetchReplica, ReplicaLog, Target,
};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, Isolation};
use highwater_tiering::object::Chunk;
use highwater_wire::record_stream::RecordStream;

use crate::error::RestoreError;
use crate::partition::{Partition, Role};
use crate::records::{Entry, Lost, visit_batch};
use crate::source::SourceTopic;

const FETCH_BYTES: i32 = 1 << 20;
/// A follower learns of a commit a little after its leader, so a fetch is tried this often.
const FETCH_ATTEMPTS: usize = 10;
const FETCH_PAUSE: Duration = Duration::from_millis(300);
/// The ranges that are listed for one replica. Further differences extend the last one.
const DIFFERENCES_MAX: usize = 16;
/// In a batch, the position after its leader epoch.
const EPOCH_END: usize = 16;

/// The logs of a running cluster.
pub(crate) struct Cluster<'a, R: Runtime> {
    client: &'a Client<R>,
    /// By node. It lacks the nodes that are down.
    logs: BTreeMap<i32, Result<BTreeMap<TopicPartition, ReplicaLog>, ClientError>>,
}

impl<'a, R: Runtime> Cluster<'a, R> {
    pub async fn inspect(client: &'a Client<R>) -> Result<Cluster<'a, R>, RestoreError> {
        client.refresh(None).await?;
        let nodes: Vec<i32> =
            client.with_metadata(|known| known.brokers().map(|it| it.id).collect());
        let describe = async |node| {
            (
                node,
                client
                    .call(Target::Broker(node), &DescribeReplicaLogs)
                    .await,
            )
        };
        let logs = join_all(nodes.into_iter().map(describe)).await;
        Ok(Cluster {
            client,
            logs: logs.into_iter().collect(),
        })
    }

    fn log(&self, node: i32, partition: &TopicPartition) -> Result<&ReplicaLog, String> {
        match self.logs.get(&node) {
            None => Err("the node is down".to_owned()),
            Some(Err(error)) => Err(error.to_string()),
            Some(Ok(logs)) => logs
                .get(partition)
                .ok_or_else(|| "its log is offline".to_owned()),
        }
    }

    /// Prepares the comparison of one partition. The error says why there can be none.
    pub fn begin(
        &self,
        topic: &SourceTopic,
        partition: &Partition,
    ) -> Result<Comparison<'a, R>, String> {
        if partition.head.body.previous.is_some() {
            return Err("its backup is being replaced".into());
        }
        let at = TopicPartition::new(&topic.listed.name, partition.prefix.partition as i32);
        let placement = self.client.with_metadata(|known| {
            let own = known
                .topic(&at.topic)
                .filter(|own| own.id == TopicId(topic.listed.id))?;
            own.partitions.get(at.partition as usize).cloned()
        });
        let placement = placement.ok_or("the cluster does not have this partition")?;
        let leader = placement.leader.ok_or("it has no leader")?;
        let local_start = self.log(leader, &at)?.local_start;
        let local_start = local_start.ok_or("its leader does not upload it")?;

        let replica = |&node: &i32| {
            let log = self.log(node, &at);
            Replica {
                node,
                start: local_start,
                compacted_below: log.as_ref().map_or(0, |log| log.compacted_below),
                unavailable: log.err(),
                ..Replica::default()
            }
        };
        Ok(Comparison {
            replicas: placement.replicas.iter().map(replica).collect(),
            log: Log {
                client: self.client,
                partition: at,
                is_compacted: partition.role == Role::Compacted,
            },
        })
    }
}

/// What the replicas of one partition have in common.
struct Log<'a, R: Runtime> {
    client: &'a Client<R>,
    partition: TopicPartition,
    is_compacted: bool,
}

impl<R: Runtime> Log<'_, R> {
    /// The first offset that the replicas have now. Local retention moves it during a comparison.
    async fn local_start(&self) -> Option<i64> {
        let TopicPartition { topic, partition } = &self.partition;
        let call = DescribeTiers(DescribeLogDirs {
            topic: topic.to_string(),
            partitions: vec![*partition],
        });
        let states = self
            .client
            .call_leader(topic, *partition, &call)
            .await
            .ok()?;
        Some(states.get(partition)?.local_start)
    }

    /// How far a replica has compacted now. A pass may run during a comparison.
    async fn compacted_below(&self, node: i32) -> Option<i64> {
        let call = DescribeCompaction(DescribeLogDirs {
            topic: self.partition.topic.to_string(),
            partitions: vec![self.partition.partition],
        });
        let states = self.client.call(Target::Broker(node), &call).await.ok()?;
        states.get(&self.partition.partition)?.compacted_below
    }
}

/// The progress and the findings for one replica.
#[derive(Default)]
struct Replica {
    node: i32,
    /// The first offset on its disk.
    start: i64,
    compacted_below: i64,
    /// The batches of the last fetch. Those before `position` are compared.
    fetched: Vec<u8>,
    position: usize,
    /// Why it cannot be read any further.
    unavailable: Option<String>,
    /// The offsets that were left out for that reason.
    skipped: Option<Range<i64>>,
    /// Its records that compaction had removed from the backup's log before the upload.
    superseded: u64,
    compared: u64,
    differences: Vec<Range<i64>>,
}

/// What a record means to a consumer.
struct Content {
    timestamp: Timestamp,
    /// The key, the value and the headers.
    tail: Vec<u8>,
    /// The producer whose markers decide about the record, if it is part of a transaction.
    transaction: Option<i64>,
}

impl Content {
    /// Compaction and a copy from the bucket keep only committed records, and take them out of their
    /// transactions. `is_rewritten` says whether that may have happened to this local record.
    fn matches(&self, uploaded: &Content, is_rewritten: bool) -> bool {
        let keeps_transaction = uploaded
            .transaction
            .is_none_or(|it| self.transaction == Some(it));
        (self.timestamp, &self.tail) == (uploaded.timestamp, &uploaded.tail)
            && (keeps_transaction || is_rewritten)
    }
}

/// By offset.
type Records = BTreeMap<i64, Content>;

fn records_in(bytes: &[u8], offsets: &Range<i64>) -> Result<Records, RestoreError> {
    let (mut records, mut stream) = (Records::new(), RecordStream::default());
    for (header, place) in batches_in(bytes) {
        visit_batch(
            &mut stream,
            &header,
            &bytes[place],
            offsets,
            &mut |_, entry| {
                if let Entry::Record(record, _) = entry {
                    let content = Content {
                        timestamp: record.timestamp,
                        tail: record.tail.to_vec(),
                        transaction: header.is_transactional().then_some(header.producer_id),
                    };
                    records.insert(record.offset.0, content);
                }
                Ok(())
            },
        )?;
    }
    Ok(records)
}

impl Replica {
    /// Moves to the fetched batch with `offset`.
    fn seek(&mut self, offset: i64) -> Option<BatchHeader> {
        let rest = &self.fetched[self.position..];
        let (header, place) =
            batches_in(rest).find(|(header, _)| header.next_offset().0 > offset)?;
        self.position += place.start;
        Some(header)
    }

    /// Fetches the batches from `offset` on, unless the local log turns out to start after it.
    async fn fetch<R: Runtime>(&mut self, log: &Log<'_, R>, offset: i64) -> Result<(), String> {
        let wanted = FetchBatches {
            topic: &log.partition.topic,
            partition: log.partition.partition,
            offset,
            bytes_max: FETCH_BYTES,
        };
        let call = FetchReplica(wanted, Isolation::ReadUncommitted);

        let mut problem = String::new();
        for _ in 0..FETCH_ATTEMPTS {
            let response = log.client.call(Target::Broker(self.node), &call).await;
            problem = match response.map_err(|error| error.to_string())? {
                Ok(batches) => {
                    (self.fetched, self.position) = (batches.bytes, 0);
                    if self.seek(offset).is_some() {
                        // Asking after the fetch covers every pass that these batches show.
                        if log.is_compacted {
                            let now = log.compacted_below(self.node).await;
                            self.compacted_below = self.compacted_below.max(now.unwrap_or(0));
                        }
                        return Ok(());
                    }
                    format!(
                        "its committed records end at offset {}",
                        batches.high_watermark
                    )
                }
                Err(error) => error.to_string(),
            };

            self.start = log.local_start().await.unwrap_or(self.start);
            if self.start > offset {
                return Ok(());
            }
            R::sleep(FETCH_PAUSE).await;
        }
        Err(problem)
    }

    async fn compare<R: Runtime>(&mut self, log: &Log<'_, R>, offsets: Range<i64>, chunk: &Chunk) {
        let mut next = offsets.start;
        while next.max(self.start) < offsets.end {
            next = next.max(self.start);
            if self.unavailable.is_some() {
                self.skipped.get_or_insert(next..next).end = offsets.end;
                return;
            }
            let Some(header) = self.seek(next) else {
                self.unavailable = self.fetch(log, next).await.err();
                continue;
            };

            let common = next..header.next_offset().0.min(offsets.end);
            let (uploaded, _) = chunk.slice(common.clone(), usize::MAX);
            if !self.matches(&header, uploaded.bytes(), &common, log.is_compacted) && !mutant("O80")
            {
                self.note_difference(common.clone());
            }
            self.compared += common.end.abs_diff(common.start);
            next = common.end;
        }
    }

    /// Whether the batch at `position` has the same `offsets` as the `uploaded` batches.
    fn matches(
        &mut self,
        header: &BatchHeader,
        uploaded: &[u8],
        offsets: &Range<i64>,
        is_compacted: bool,
    ) -> bool {
        let local = &self.fetched[self.position..][..header.total_bytes()];
        let shape = |it: &BatchHeader| (it.base_offset, it.next_offset(), it.record_count);
        let has_same_shape = batches_in(uploaded)
            .next()
            .is_some_and(|(it, _)| shape(&it) == shape(header));
        if has_same_shape && uploaded[EPOCH_END..] == local[EPOCH_END..] {
            return true;
        }
        if has_same_shape && !is_compacted && offsets.start >= self.compacted_below {
            return false;
        }

        // Each replica compacts by itself, so it may have other batches than the one that has uploaded.
        let (Ok(local), Ok(uploaded)) = (records_in(local, offsets), records_in(uploaded, offsets))
        else {
            return false;
        };
        let extra = local
            .keys()
            .filter(|offset| !uploaded.contains_key(offset))
            .count();
        if extra > 0 && !is_compacted && offsets.start >= self.compacted_below {
            return false;
        }
        self.superseded += extra as u64;

        // A batch that was copied back from the bucket lacks aborted records and markers.
        let is_rewritten =
            |offset: i64| offset < self.compacted_below || is_compacted && header.is_imported();
        uploaded
            .iter()
            .all(|(offset, record)| match local.get(offset) {
                Some(own) => own.matches(record, is_rewritten(*offset)),
                None => is_rewritten(*offset),
            })
    }

    fn note_difference(&mut self, offsets: Range<i64>) {
        let is_full = self.differences.len() == DIFFERENCES_MAX;
        match self.differences.last_mut() {
            Some(last) if is_full || last.end == offsets.start => last.end = offsets.end,
            _ => self.differences.push(offsets),
        }
    }
}

/// The comparison of one partition's replicas with its chunks, which come in order.
pub(crate) struct Comparison<'a, R: Runtime> {
    log: Log<'a, R>,
    replicas: Vec<Replica>,
}

/// The result of a [`Comparison`].
#[derive(Default)]
pub(crate) struct Compared {
    /// The number of offsets, added up over the replicas.
    pub offsets: u64,
    pub differences: Vec<String>,
    /// The local records that were not compared, each with the reason.
    pub uncompared: Vec<String>,
}

impl<R: Runtime> Comparison<'_, R> {
    pub async fn add(&mut self, offsets: Range<i64>, chunk: &Chunk) {
        let replicas = self.replicas.iter_mut();
        join_all(replicas.map(|replica| replica.compare(&self.log, offsets.clone(), chunk))).await;
    }

    pub fn finish(self) -> Compared {
        let mut compared = Compared::default();
        for replica in self.replicas {
            let node = replica.node;
            compared.offsets += replica.compared;
            for offsets in replica.differences {
                let why = format!("node {node} has other records than the bucket");
                compared.differences.push(Lost { offsets, why }.to_string());
            }
            if let Some((offsets, why)) = replica.skipped.zip(replica.unavailable) {
                compared
                    .uncompared
                    .push(format!("node {node}, {}", Lost { offsets, why }));
            }
            if replica.superseded > 0 {
                compared.uncompared.push(format!(
                    "node {node}, records that were compacted away before the upload ({})",
                    replica.superseded
                ));
            }
        }
        compared
    }
}
