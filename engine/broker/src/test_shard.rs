//! A shard over a disk in memory for the unit tests of this crate: its disk requests are
//! executed when the test wants, its messages to other cores are kept as text.

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_base::disk::{DiskCompletion, DiskError, DiskOperation, DiskRequest};
use highwater_base::{BatchHeader, ClusterId, CoreId, NodeId, Now, Offset, TopicId};
use highwater_meta::change::{Change, Changed, Deletion};
use highwater_meta::config::NodeConfig;
use highwater_meta::record::{NodeRegistration, PlacedPartition};
use highwater_meta::{Image, MetadataRecord};
use highwater_port::{Command, Outbox, Service, VolumeGauge};
use highwater_store::{LedgerImage, LogId, MarksLedger, Store, StoreConfig};
use highwater_wire::records::RecordBatchBuilder;

use crate::base::cluster_view::ClusterView;
use crate::base::identity::NodeIdentity;
use crate::base::log_facts::Leadership;
use crate::base::message::{Message, Query, QueryPart};
use crate::base::partition_table::{Owner, PartitionTable};
use crate::owners::replicas::Replicas;
use crate::shard::{Shard, ShardParts};
use crate::testing::{apply, disk};

/// The other core of these tests.
pub const OTHER_CORE: CoreId = CoreId(1);
pub const TOPIC: TopicId = TopicId([9; 16]);

/// One batch with a record of `bytes` per timestamp.
pub fn batch(timestamps: &[i64], bytes: usize) -> Vec<u8> {
    let mut builder = RecordBatchBuilder::new();
    for timestamp in timestamps {
        builder.append(*timestamp, None, Some(&vec![7; bytes]), &[]);
    }
    builder.finish()
}

/// A shard of a node with two cores, and the requests under way.
pub struct TestShard {
    pub shard: Shard,
    pub disk: disk::SimDisk,
    pub pending: VecDeque<DiskRequest>,
    pub now: Now,
}

impl TestShard {
    pub fn new(config: StoreConfig) -> TestShard {
        let mut disk = disk::SimDisk::default();
        let marks = LedgerImage::read(&disk).expect("marks are readable");
        let ledger = MarksLedger::create(&mut disk, CoreId(0), &marks, |_| true);
        let node = NodeConfig::load(None, [], &[]).expect("the defaults are valid");
        let now = Now {
            monotonic_ns: 1_000_000,
            wall_ms: 1_000_000,
        };
        let parts = ShardParts {
            core: CoreId(0),
            image: Image::new(1, node.topic_defaults().expect("the defaults are valid")),
            node: NodeIdentity {
                bucket: None,
                directory: None,
                client_state: Default::default(),
                store_totals: Default::default(),
                log_levels: Default::default(),
                has_mirrors: Default::default(),
                security: Default::default(),
                cluster_id: ClusterId([1; 16]),
                advertised: ("localhost".to_owned(), 9092),
                config: Arc::new(node),
                cores: 2,
                volume: VolumeGauge::default(),
            },
            store: Store::new(config, ClusterId([1; 16]), ledger.expect("a ledger")),
            table: PartitionTable::default(),
            replicas: Replicas::default(),
            metadata: None,
            cluster: None,
            founders: Vec::new(),
            group_id_seed: 1,
            compaction_seed: 1,
        };
        TestShard {
            shard: Shard::new(parts),
            disk,
            pending: VecDeque::new(),
            now,
        }
    }

    /// Steps the shard and ends the turn; returns what was sent to others.
    pub fn step(&mut self, step: impl FnOnce(&mut Shard, Now, &mut Outbox<Message>)) -> String {
        let mut out = Outbox::default();
        step(&mut self.shard, self.now, &mut out);
        self.shard.end_turn(self.now, &mut out);
        self.pending.extend(out.disk().drain(..));
        let mut sent = format!("{out:?}");
        for command in out.take_commands() {
            if let Command::Mail(_, Message::Change { ticket, change }) = command
                && let Change::DeleteRecords { partitions } = *change
            {
                sent.push_str(&self.record_deletions(ticket, &partitions));
            }
        }
        sent
    }

    /// Does the controller's part of a DeleteRecords.
    fn record_deletions(&mut self, ticket: u64, deletions: &[Deletion]) -> String {
        let record = |it: &Deletion| MetadataRecord::RecordsDeleted {
            topic_id: it.topic_id.0,
            partition: it.partition,
            before: it.before,
        };
        self.apply(&Vec::from_iter(deletions.iter().map(record)));
        let outcome = vec![Ok(Changed::Done); deletions.len()];
        self.step(|shard, now, out| {
            shard.on_message(now, CoreId(0), Message::ChangeDone { ticket, outcome }, out)
        })
    }

    /// Folds metadata records in.
    pub fn apply(&mut self, records: &[MetadataRecord]) {
        self.step(|shard, now, out| apply(shard, now, records, out));
    }

    /// A topic whose even partitions are this core's.
    pub fn create_topic(&mut self, partitions: u32, config: &[(&str, &str)]) {
        let config = config.iter();
        self.apply(&[MetadataRecord::Topic {
            topic_id: TOPIC.0,
            name: "orders".to_owned(),
            partitions,
            core_slot_base: 0,
            config: config
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect(),
        }]);
    }

    /// The node is the first of three that reach each other, in rack a, and the others are in b. The topic
    /// has a partition for each of `leaders`, which leads it; this core has the node's replicas of all.
    pub fn join_cluster(&mut self, leaders: &[i32]) {
        let (nodes, me) = (1..=3, NodeId(1));
        let mut view = ClusterView::new(me);
        for node in nodes.clone().map(NodeId) {
            view.reach(node);
            view.note_in_sync(node, Some(Default::default()));
        }
        self.shard.core.cluster = Some(view);
        let registered = nodes.map(|node_id| {
            MetadataRecord::NodeRegistered(Box::new(NodeRegistration {
                node_id,
                disk_id: [node_id as u8; 16],
                starts: 1,
                cores: 2,
                rack: Some(if node_id == me.0 { "a" } else { "b" }.to_owned()),
                address: format!("127.0.0.{node_id}:9093"),
                client_host: format!("127.0.0.{node_id}"),
                client_port: 9092,
                replaces: None,
            }))
        });
        self.apply(&registered.collect::<Vec<_>>());
        let placed = leaders.iter().map(|leader| PlacedPartition {
            nodes: (0..3).map(|at| (leader - 1 + at) % 3 + 1).collect(),
            core_slot: 0,
        });
        self.apply(&[MetadataRecord::Replicas {
            topic_id: TOPIC.0,
            first: 0,
            min_insync: 1,
            partitions: placed.collect(),
        }]);
        self.create_topic(leaders.len() as u32, &[]);
        for (partition, leader) in leaders.iter().enumerate() {
            if *leader != me.0 {
                let log = self.log(partition as i32);
                self.shard.core.logs[log].leadership = Leadership::Follows;
            }
        }
    }

    pub fn delete_topic(&mut self) {
        self.apply(&[MetadataRecord::TopicDeleted { topic_id: TOPIC.0 }]);
    }

    pub fn log(&self, partition: i32) -> LogId {
        let owner = self.shard.core.table.by_id(TOPIC);
        match owner.and_then(|entry| entry.owner(partition, 2)) {
            Some(Owner::Here(log)) => log,
            other => panic!("partition {partition} is not here: {other:?}"),
        }
    }

    /// Appends a [`batch`] and waits until it is durable.
    pub fn append(&mut self, partition: i32, timestamps: &[i64], bytes: usize) -> Offset {
        let batch = batch(timestamps, bytes);
        let header = BatchHeader::parse(&batch).expect("a batch just built is valid");
        let (log, now) = (self.log(partition), self.now);
        let appended = self
            .shard
            .core
            .store
            .append(log, now, &header, &batch, None);
        self.settle();
        appended.expect("room").base_offset
    }

    /// The other core queries a partition; returns the answer, unless it has to wait.
    pub fn query(&mut self, partition: i32, query: &Query) -> String {
        self.query_all(&[(partition, query.clone())])
    }

    /// The same for several questions in one request.
    pub fn query_all(&mut self, queries: &[(i32, Query)]) -> String {
        let part = |(index, (partition, query)): (usize, &(i32, Query))| QueryPart {
            index: index as u32,
            topic_id: TOPIC,
            partition: *partition,
            query: query.clone(),
        };
        let parts = queries.iter().enumerate().map(part).collect();
        let message = Message::Query { ticket: 1, parts };
        self.step(|shard, now, out| shard.on_message(now, OTHER_CORE, message, out))
    }

    /// Executes the oldest pending request; with `fault`, a read of a segment fails.
    pub fn execute(&mut self, fault: Option<DiskError>) -> String {
        let Some(request) = self.pending.pop_front() else {
            return String::new();
        };
        let token = request.token;
        let is_read = matches!(request.operation, DiskOperation::Read { .. });
        let completion = match fault.filter(|_| is_read) {
            Some(error) => Some(DiskCompletion {
                token,
                result: Err(error),
            }),
            None => self.disk.execute(request),
        };
        match completion {
            Some(completion) => self.step(|shard, now, out| shard.on_disk(now, completion, out)),
            None => String::new(),
        }
    }

    /// Executes everything until nothing is under way; returns what was sent to others.
    pub fn settle(&mut self) -> String {
        let mut sent = self.step(|_, _, _| {});
        while !self.pending.is_empty() {
            sent.push_str(&self.execute(None));
        }
        sent
    }
}
