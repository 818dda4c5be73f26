//! A node in one thread for tests: shards over disks in memory, stepped turn by turn, with the mail
//! between them carried by hand.

mod core;

pub use highwater_sim_disk as disk;

use std::collections::VecDeque;
use std::sync::Arc;

use disk::{Keep, SimDisk};
use highwater_base::crc::crc32c;
use highwater_base::disk::{BootDisk, DiskCompletion, DiskError};
use highwater_base::{BatchHeader, ClusterId, CoreId, Now};
use highwater_meta::config::{NodeConfig, TopicConfig};
use highwater_meta::{Image, MetadataRecord};
use highwater_port::{
    CloseReason, ConnectionId, ConnectionInfo, FrameVerdict, Input, MemoryHost, Outbox, Service,
};
use highwater_store::{LedgerImage, LogId, MarksLedger, Quorum, Store, StoreConfig};
use highwater_wire::header::{decode_response_header, encode_request_header};
use highwater_wire::produce::{
    PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use highwater_wire::{ApiKey, Array};

use crate::base::identity::NodeIdentity;
use crate::base::message::Message;
use crate::base::partition_table::Owner;
use crate::owners::metadata::Applied;
use crate::shard::Shard;
use crate::shard::boot::{metadata_spec, read_metadata};
use crate::testing::core::TestCore;

const TURNS_MAX: usize = 10_000;
const PRODUCE: i16 = 9;
/// What [`TestNode::produce`] gives the broker to store records.
pub const PRODUCE_TIMEOUT_MS: i32 = 30_000;

/// All cores.
pub(crate) struct TestNode {
    pub cores: Vec<TestCore>,
    pub now: Now,
    mail: VecDeque<(CoreId, CoreId, Message)>,
    /// Messages that the cores have sent.
    pub messages: usize,
    connections: u64,
    cache_bytes: usize,
    /// What the node began with, before any change.
    first_image: Image,
}

/// The records of the metadata log on core 0's disk, as a start reads them.
fn metadata_of(disk: &mut SimDisk, node: &NodeIdentity) -> Vec<MetadataRecord> {
    let marks = LedgerImage::read(disk).expect("readable marks");
    highwater_store::journal::replay(disk, &marks).expect("a readable journal");
    let ledger = MarksLedger::create(disk, CoreId(0), &marks, |_| true).expect("a ledger");
    let mut store = Store::new(StoreConfig::default(), node.cluster_id, ledger);
    let now = Now {
        monotonic_ns: 1_000_000,
        wall_ms: 1_000_000,
    };
    let (log, _) = store
        .recover(disk, metadata_spec(Quorum::OfOne), &marks, now)
        .expect("recovers");
    read_metadata(&store, disk, log, &mut Default::default()).expect("readable records")
}

/// A core applies records that are not in the metadata log.
pub(crate) fn apply(
    shard: &mut Shard,
    now: Now,
    records: &[MetadataRecord],
    out: &mut Outbox<Message>,
) {
    for record in records {
        let (owners, mut cx) = shard.split(now, out);
        let applied = Applied::of(&mut cx.core.image, 0, (record, None), now.wall_ms);
        owners.replicas.apply(&mut cx, applied);
        shard.drain(now, out);
    }
}

/// An image with topics of so many partitions; partition `p` is on core `p % cores`.
fn image_of(topics: &[(&str, u32)]) -> Image {
    let mut image = Image::new(1, TopicConfig::default());
    for (at, (name, partitions)) in topics.iter().enumerate() {
        let mut topic_id = [7; 16];
        topic_id[..4].copy_from_slice(&(at as u32).to_be_bytes());
        image.apply(&MetadataRecord::Topic {
            topic_id,
            name: (*name).to_owned(),
            partitions: *partitions,
            core_slot_base: 0,
            config: Vec::new(),
        });
    }
    image
}

/// A batch of one record with `payload` bytes; its contents mean nothing.
pub(crate) fn batch(payload: usize) -> Vec<u8> {
    let mut bytes = vec![0u8; 61 + payload];
    let length = (bytes.len() - 12) as i32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[16] = 2;
    bytes[43..57].fill(0xff);
    bytes[57..61].copy_from_slice(&1i32.to_be_bytes());
    let crc = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

impl TestNode {
    /// A node with topics of so many partitions; partition `p` is on core `p % cores`.
    pub fn new(cores: usize, topics: &[(&str, u32)]) -> TestNode {
        TestNode::with_cache(cores, topics, 256 << 20)
    }

    /// The same with a tail cache of `cache_bytes` on each core.
    pub fn with_cache(cores: usize, topics: &[(&str, u32)], cache_bytes: usize) -> TestNode {
        // The topics exist before the first start. Without an explicit retention nothing would expire.
        let retention = ("log.retention.ms".to_owned(), "7d".to_owned());
        let config = NodeConfig::load(None, [], &[retention]).expect("a valid configuration");
        let node = NodeIdentity {
            bucket: None,
            directory: None,
            client_state: Default::default(),
            store_totals: Default::default(),
            log_levels: Default::default(),
            has_mirrors: Default::default(),
            security: Default::default(),
            cluster_id: ClusterId([1; 16]),
            config: Arc::new(config),
            advertised: ("localhost".to_owned(), 9092),
            cores,
            volume: highwater_port::VolumeGauge::default(),
        };
        let image = image_of(topics);
        let now = Now {
            monotonic_ns: 1_000_000,
            wall_ms: 1_000_000,
        };
        let mut test = TestNode {
            cores: (0..cores as u16)
                .map(|core| {
                    let disk = SimDisk::default();
                    TestCore::new(CoreId(core), &node, &image, now, cache_bytes, disk)
                })
                .collect(),
            now,
            mail: VecDeque::new(),
            messages: 0,
            connections: 0,
            cache_bytes,
            first_image: image,
        };
        test.settle();
        test
    }

    /// The power fails and the node starts again; nobody is connected any more.
    pub fn restart(&mut self) {
        self.mail.clear();
        let (now, cache_bytes) = (self.now, self.cache_bytes);
        for core in &mut self.cores {
            core.disk.crash(Keep::All);
            let image = core.host.service.core.image.clone();
            core.start_again(&image, now, cache_bytes);
        }
        self.settle();
    }

    /// The power fails and the node starts again, knowing of changes only what its log says.
    pub fn restart_by_replay(&mut self) {
        self.mail.clear();
        let (now, cache_bytes) = (self.now, self.cache_bytes);
        let mut image = self.first_image.clone();
        for (at, core) in self.cores.iter_mut().enumerate() {
            core.disk.crash(Keep::All);
            if at == 0 {
                for record in metadata_of(&mut core.disk, &core.host.service.core.node) {
                    image.apply(&record);
                }
            }
            core.start_again(&image, now, cache_bytes);
        }
        self.settle();
    }

    /// Disk requests of a core do not end until [`TestNode::release_disk`].
    pub fn hold_disk(&mut self, core: usize) {
        self.cores[core].held = Some(Vec::new());
    }

    /// They end, and everything that follows from it.
    pub fn release_disk(&mut self, core: usize) {
        let at = &mut self.cores[core];
        for request in at.held.take().unwrap_or_default() {
            at.execute(self.now, request);
        }
        self.settle();
    }

    /// The oldest of the requests that are held ends, and what follows from it is held in turn.
    /// False when there is none.
    pub fn release_one(&mut self, core: usize) -> bool {
        let at = &mut self.cores[core];
        let Some(held) = at.held.as_mut().filter(|held| !held.is_empty()) else {
            return false;
        };
        let request = held.remove(0);
        at.execute(self.now, request);
        self.settle();
        true
    }

    /// All requests of a core that are held fail.
    pub fn fail_held(&mut self, core: usize, error: DiskError) {
        let at = &mut self.cores[core];
        for request in at.held.take().unwrap_or_default() {
            let completion = DiskCompletion {
                token: request.token,
                result: Err(error),
            };
            at.host.step(self.now, Input::Disk(completion));
        }
        self.settle();
    }

    /// Why a core wants the process to end.
    pub fn take_fatal(&mut self, core: usize) -> Option<String> {
        self.cores[core].host.out.take_fatal()
    }

    /// A client connects to a core.
    pub fn connect(&mut self, core: usize) -> ConnectionId {
        self.connections += 1;
        let id = ConnectionId(self.connections);
        let host = &mut self.cores[core].host;
        host.step(self.now, Input::Connected(id, ConnectionInfo::in_memory()));
        id
    }

    /// A client is gone.
    pub fn disconnect(&mut self, core: usize, id: ConnectionId) {
        let host = &mut self.cores[core].host;
        host.step(self.now, Input::Closed(id, CloseReason::new("test")));
    }

    /// A request arrives; nothing else happens yet.
    pub fn request(
        &mut self,
        core: usize,
        id: ConnectionId,
        api_key: ApiKey,
        version: i16,
        body: &[u8],
    ) -> FrameVerdict {
        let mut frame = Vec::new();
        encode_request_header(api_key, version, 5, Some("test"), &mut frame).expect("encodes");
        frame.extend_from_slice(body);
        self.frame(core, id, frame)
    }

    /// A frame arrives, whatever is in it.
    pub fn frame(&mut self, core: usize, id: ConnectionId, frame: Vec<u8>) -> FrameVerdict {
        self.cores[core].host.step_frame(self.now, id, frame)
    }

    /// A client produces into a partition of `orders`; nothing else happens yet.
    pub fn produce(
        &mut self,
        core: usize,
        client: ConnectionId,
        partition: i32,
        acks: i16,
        records: &[u8],
    ) -> FrameVerdict {
        let partitions = [PartitionProduceData {
            index: partition,
            records: Some(records),
            ..Default::default()
        }];
        let topics = [TopicProduceData {
            name: "orders",
            partition_data: Array::from(&partitions),
            ..Default::default()
        }];
        let request = ProduceRequest {
            acks,
            timeout_ms: PRODUCE_TIMEOUT_MS,
            topic_data: Array::from(&topics),
            ..Default::default()
        };
        let mut body = Vec::new();
        request.encode(PRODUCE, &mut body).expect("encodes");
        self.request(core, client, ApiKey::Produce, PRODUCE, &body)
    }

    /// Code and base offset of the answers to [`TestNode::produce`] since the last call.
    pub fn produced(&mut self, core: usize, client: ConnectionId) -> Vec<(i16, i64)> {
        let bodies = self.answers(core, client, ApiKey::Produce, PRODUCE);
        let rows = bodies.iter().map(|body| {
            let response = ProduceResponse::parse(PRODUCE, body).expect("decodes");
            let topic = response.responses.iter().next().expect("one topic");
            let row = topic.partition_responses.iter().next();
            let row = row.expect("one partition");
            (row.error_code, row.base_offset)
        });
        rows.collect()
    }

    /// Connections that were resumed since the last call.
    pub fn resumed(&mut self, core: usize) -> Vec<ConnectionId> {
        std::mem::take(&mut self.cores[core].resumed)
    }

    /// The shard of a core.
    pub fn shard(&mut self, core: usize) -> &mut Shard {
        &mut self.cores[core].host.service
    }

    /// The log of a partition, on the core that owns it.
    pub fn log_of(&self, topic: &str, partition: i32) -> (usize, LogId) {
        for (at, core) in self.cores.iter().enumerate() {
            let entry = core.host.service.core.table.by_name(topic);
            let entry = entry.expect("the topic exists");
            if let Some(Owner::Here(log)) = entry.owner(partition, self.cores.len()) {
                return (at, log);
            }
        }
        panic!("nobody owns {topic}-{partition}");
    }

    /// Records become durable in a partition.
    pub fn append(&mut self, topic: &str, partition: i32, batch: &[u8]) {
        let (core, log) = self.log_of(topic, partition);
        let header = BatchHeader::parse(batch).expect("a batch");
        let store = &mut self.cores[core].host.service.core.store;
        store
            .append(log, self.now, &header, batch, None)
            .expect("the store takes it");
        self.settle();
    }

    /// Files on a core's disk whose path begins with `prefix`.
    pub fn paths(&self, core: usize, prefix: &str) -> Vec<String> {
        self.cores[core].disk.paths(prefix)
    }

    /// The bytes of a file on a core's disk.
    pub fn read_file(&self, core: usize, path: &str) -> Vec<u8> {
        let disk = &self.cores[core].disk;
        let mut bytes = vec![0; 64 << 20];
        let got = disk.read(path, 0, &mut bytes).expect("it is there");
        bytes.truncate(got);
        bytes
    }

    /// Puts a file on a core's disk.
    pub fn write_file(&mut self, core: usize, path: &str, bytes: &[u8]) {
        let disk = &mut self.cores[core].disk;
        disk.write_whole(path, bytes).expect("it is in memory");
    }

    /// Changes a file of a core behind everyone's back.
    pub fn damage(&mut self, core: usize, path: &str, change: impl FnOnce(&mut Vec<u8>)) {
        self.cores[core].disk.damage(path, change);
    }

    /// Removes a file or directory of a core behind everyone's back.
    pub fn remove(&mut self, core: usize, path: &str) {
        let removed = self.cores[core].disk.remove(path);
        removed.expect("the disk does as it is told");
    }

    /// No file can be created on a core's disk any more, or again.
    pub fn set_disk_full(&mut self, core: usize, full: bool) {
        self.cores[core].disk.full = full;
    }

    /// Every core folds these records in.
    pub fn apply(&mut self, records: &[MetadataRecord]) {
        for core in &mut self.cores {
            let MemoryHost { service, out, .. } = &mut core.host;
            apply(service, self.now, records, out);
        }
        self.settle();
    }

    /// One turn of one core: its mail arrives, its answers leave, its disk requests end. Whether
    /// there was anything to do.
    pub fn turn(&mut self, core: usize) -> bool {
        let at = &mut self.cores[core];
        let waiting = self.mail.len();
        for _ in 0..self.mail.len() {
            let Some((from, to, message)) = self.mail.pop_front() else {
                break;
            };
            if to == CoreId(core as u16) {
                at.host.step(self.now, Input::Mail(from, message));
            } else {
                self.mail.push_back((from, to, message));
            }
        }
        let undelivered = self.mail.len();
        let any_mail = undelivered < waiting;
        let (mail, busy) = at.turn(self.now);
        let from = CoreId(core as u16);
        self.mail
            .extend(mail.into_iter().map(|(to, message)| (from, to, message)));
        self.messages += self.mail.len() - undelivered;
        if self.cores.len() <= 8 {
            for core in &self.cores {
                core.host
                    .service
                    .audit_fetches(|id| Some(&self.cores[usize::from(id.0)].host.service));
            }
        }
        busy || any_mail
    }

    /// Turns until nothing is under way any more.
    pub fn settle(&mut self) {
        for _ in 0..TURNS_MAX {
            let mut busy = false;
            for core in 0..self.cores.len() {
                busy |= self.turn(core);
            }
            if !busy {
                return;
            }
        }
        panic!("the node never comes to rest");
    }

    /// Time passes and timers fire.
    pub fn pass_ms(&mut self, milliseconds: u64) {
        self.now.monotonic_ns += milliseconds * 1_000_000;
        self.now.wall_ms += milliseconds as i64;
        for core in &mut self.cores {
            let MemoryHost { service, out, .. } = &mut core.host;
            service.on_timer(self.now, out);
        }
        self.settle();
    }

    /// Bodies of the answers a connection got since the last call.
    pub fn answers(
        &mut self,
        core: usize,
        id: ConnectionId,
        api_key: ApiKey,
        version: i16,
    ) -> Vec<Vec<u8>> {
        let bytes = self.cores[core].sent.remove(&id).unwrap_or_default();
        let (mut bodies, mut rest) = (Vec::new(), &bytes[..]);
        while !rest.is_empty() {
            let length = u32::from_be_bytes(rest[..4].try_into().expect("four bytes")) as usize;
            let frame = &rest[4..4 + length];
            let (_, body_at) = decode_response_header(api_key, version, frame).expect("a header");
            bodies.push(frame[body_at..].to_vec());
            rest = &rest[4 + length..];
        }
        bodies
    }
}
