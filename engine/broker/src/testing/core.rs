//! One core of a node in memory: its shard, its disk, and what it has sent.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::disk::{DiskOperation, DiskRequest, DiskToken, FileId};
use highwater_base::{CoreId, Now};
use highwater_meta::controller::ControllerConfig;
use highwater_meta::{Controller, Image, internal_topics};
use highwater_port::{Command, ConnectionId, Input, MemoryHost, SendPiece, Service};
use highwater_sim_disk::SimDisk;
use highwater_store::{LedgerImage, LogId, MarksLedger, Quorum, Store, StoreConfig};

use crate::base::identity::NodeIdentity;
use crate::base::message::Message;
use crate::base::partition_table::PartitionTable;
use crate::base::quarantine::{DeleteRetention, Removals};
use crate::owners::metadata::controller::NodeMetadata;
use crate::owners::metadata::log::MetadataLog;
use crate::owners::metadata::snapshots::METADATA_RECORDS_MAX;
use crate::owners::replicas::{Replicas, lead, partition_spec};
use crate::shard::boot::metadata_spec;
use crate::shard::{Shard, ShardParts};

/// Files of other cores have ids from here on; this disk does not know them.
const FOREIGN_FILES_FROM: u32 = 0x8000_0000;

/// One core and what left it.
pub(crate) struct TestCore {
    pub host: MemoryHost<Shard>,
    pub disk: SimDisk,
    /// Disk requests that do not end before they are let go.
    pub held: Option<Vec<DiskRequest>>,
    /// Bytes sent, by connection; the contents of file ranges are zeros.
    pub sent: BTreeMap<ConnectionId, Vec<u8>>,
    /// Files that are kept for answers, and those of them that are to be given up.
    held_files: Vec<FileId>,
    detaching: Vec<FileId>,
    /// Connections that were resumed, in order.
    pub resumed: Vec<ConnectionId>,
    /// Bytes sent as ranges of files.
    pub file_bytes: usize,
    /// Those ranges, oldest first.
    pub file_ranges: Vec<SendPiece>,
}

fn node_metadata(node: &NodeIdentity, store: &Store, log: LogId) -> NodeMetadata {
    let config = ControllerConfig {
        broker_ids: node.brokers().iter().map(|broker| broker.id).collect(),
        num_partitions: node.config.num_partitions,
        internal_partitions: internal_topics::ALL.map(|it| {
            if it == internal_topics::OFFSETS {
                node.config.offsets_topic_partitions
            } else {
                2
            }
        }),
        cores: node.cores,
        is_cluster: false,
        metadata_nodes: Vec::new(),
        topics_max: node.config.topics_max,
        partitions_max: node.config.partitions_max,
        partition_memory_bytes: usize::MAX,
    };
    let log = MetadataLog::new(log, store.log_end(log), node.cores);
    NodeMetadata::new(Controller::new(config, 1), log, 0, METADATA_RECORDS_MAX)
}

impl TestCore {
    pub fn new(
        core: CoreId,
        node: &NodeIdentity,
        image: &Image,
        now: Now,
        cache_bytes: usize,
        mut disk: SimDisk,
    ) -> TestCore {
        let marks = LedgerImage::read(&disk).expect("readable marks");
        highwater_store::journal::replay(&mut disk, &marks).expect("a readable journal");
        let ledger = MarksLedger::create(&mut disk, core, &marks, |_| true).expect("a ledger");
        let config = StoreConfig {
            core,
            tail_cache_bytes: cache_bytes,
            journal_bytes: 1 << 20,
            ..StoreConfig::default()
        };
        let mut store = Store::new(config, node.cluster_id, ledger);
        let mut table = PartitionTable::default();
        for topic in image.topics_by_name() {
            let (mut opened, mut offline) = (Vec::new(), Vec::new());
            for partition in 0..topic.partitions {
                if image.core_of(topic, partition, node.cores) != Some(core) {
                    continue;
                }
                let spec = partition_spec(topic, partition, Quorum::OfOne);
                match store.recover(&mut disk, spec, &marks, now) {
                    Ok((log, _)) => {
                        opened.push((partition, log));
                    }
                    Err(error) => offline.push((partition, Arc::from(error.to_string()))),
                }
            }
            table.put(image, topic, &opened);
            table.put_offline(image, topic, &offline);
        }
        let metadata = (core == CoreId(0)).then(|| {
            let log = store.recover(&mut disk, metadata_spec(Quorum::OfOne), &marks, now);
            let log = log.expect("recovers").0;
            lead(&mut store, log);
            node_metadata(node, &store, log)
        });
        let retention = DeleteRetention::hours(node.config.delete_retention_hours);
        let mut replicas = Replicas::default();
        replicas.removals = metadata.as_ref().map(|_| Removals::new(retention));
        let parts = ShardParts {
            core,
            node: node.clone(),
            image: image.clone(),
            store,
            table,
            replicas,
            metadata,
            cluster: None,
            founders: Vec::new(),
            group_id_seed: 1,
            compaction_seed: 1,
        };
        TestCore {
            host: MemoryHost::start(now, Shard::new(parts)),
            disk,
            held: None,
            sent: BTreeMap::new(),
            held_files: Vec::new(),
            detaching: Vec::new(),
            resumed: Vec::new(),
            file_bytes: 0,
            file_ranges: Vec::new(),
        }
    }

    /// Another process starts over what is on the disk; nobody is connected to it.
    pub fn start_again(&mut self, image: &Image, now: Now, cache_bytes: usize) {
        let disk = std::mem::take(&mut self.disk);
        let before = &self.host.service.core;
        *self = TestCore::new(before.id, &before.node, image, now, cache_bytes, disk);
    }

    /// A turn without a timer: mail that leaves, and whether there was anything to do.
    pub fn turn(&mut self, now: Now) -> (Vec<(CoreId, Message)>, bool) {
        let MemoryHost { service, out, .. } = &mut self.host;
        service.end_turn(now, out);
        let mut mail = Vec::new();
        let commands = out.take_commands();
        let busy = !commands.is_empty() || !out.disk().is_empty();
        for command in commands {
            match command {
                Command::Send(id, piece) => self.send(id, piece),
                Command::Mail(to, message) | Command::Continue(to, message) => {
                    mail.push((to, message))
                }
                Command::Resume(id) => self.resumed.push(id),
                Command::Hold(file) => {
                    self.disk.inode_of(file);
                    self.held_files.push(file);
                }
                Command::Release(file) => self.release(file),
                other => panic!("unexpected {other:?}"),
            }
        }
        for id in self.sent.keys() {
            self.host.step(now, Input::Drained(*id));
        }
        self.host.service.check_invariants();
        for request in std::mem::take(self.host.out.disk()) {
            self.disk.issued(&request);
            match &mut self.held {
                Some(held) => held.push(request),
                None => self.execute(now, request),
            }
        }
        (mail, busy)
    }

    fn release(&mut self, file: FileId) {
        let at = self.held_files.iter().position(|held| *held == file);
        self.held_files.swap_remove(at.expect("it is held"));
        if !self.held_files.contains(&file)
            && let Some(at) = self.detaching.iter().position(|it| *it == file)
        {
            self.detaching.swap_remove(at);
            let operation = DiskOperation::Detach { file };
            self.disk.execute(DiskRequest {
                token: DiskToken(0),
                operation,
            });
        }
    }

    /// A disk request ends.
    pub fn execute(&mut self, now: Now, request: DiskRequest) {
        match request.operation {
            DiskOperation::Detach { file } if self.held_files.contains(&file) => {
                self.detaching.push(file);
            }
            DiskOperation::Attach { file, .. } | DiskOperation::Detach { file }
                if file.0 >= FOREIGN_FILES_FROM => {}
            _ => {
                if let Some(completion) = self.disk.execute(request) {
                    self.host.step(now, Input::Disk(completion));
                }
            }
        }
    }

    fn send(&mut self, id: ConnectionId, piece: SendPiece) {
        let sent = self.sent.entry(id).or_default();
        match &piece {
            SendPiece::Bytes(bytes) => sent.extend_from_slice(bytes),
            SendPiece::Memory(slice) => sent.extend_from_slice(slice.bytes()),
            SendPiece::Shared(slice) => sent.extend_from_slice(slice.bytes()),
            SendPiece::File { file, len, .. } => {
                if file.0 < FOREIGN_FILES_FROM {
                    // Panics when there is no such file any more.
                    self.disk.file_bytes(*file, 0, 0);
                }
                self.file_bytes += len;
                sent.resize(sent.len() + len, 0);
                self.file_ranges.push(piece);
            }
        }
    }
}
