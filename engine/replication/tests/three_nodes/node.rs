//! Three nodes with a replica of one partition each, and the frames between them. Their disks take no time.

use highwater_base::disk::{DiskCompletion, DiskOperation, DiskRequest};
use highwater_base::{
    BatchHeader, ClusterId, CoreId, Epoch, NodeId, Now, Offset, PartitionIndex, TopicId,
};
use highwater_consensus::{Incarnation, Partition};
use highwater_peer::{Entry, Frame, Lane};
use highwater_replication::{Batches, Effect, Outbox, Replicas, Sent};
use highwater_sim_disk::SimDisk;
use highwater_store::{
    LedgerImage, LogConfig, LogId, MarksLedger, PartitionSpec, ReadPiece, Store, StoreConfig,
    StoreEvent,
};

const PARTITION: Partition = (TopicId([7; 16]), PartitionIndex(0));
pub const NODES: usize = 3;

pub fn incarnation(node: usize) -> Incarnation {
    Incarnation {
        node: NodeId(node as i32),
        registration: 1,
    }
}

pub struct Node {
    pub store: Store,
    pub log: LogId,
    pub replicas: Replicas,
    pub out: Outbox,
    requests: Vec<DiskRequest>,
    more: Vec<DiskRequest>,
    events: Vec<StoreEvent>,
    effects: Vec<Effect>,
    /// The ledger began a new generation: a snapshot, which is not steady state.
    pub has_snapshot: bool,
    /// To each other node.
    lanes: [Lane; NODES],
    frames: [Frame; NODES],
    batches: [Vec<u8>; NODES],
}

impl Node {
    pub fn new(me: usize, now: Now) -> Node {
        let mut disk = SimDisk::default();
        let marks = LedgerImage::read(&disk).expect("an empty disk");
        let config = StoreConfig {
            core: CoreId(0),
            tail_cache_bytes: 8 << 20,
            // Large segments: rolling is not steady state.
            first_segment_bytes: 256 << 20,
            ..StoreConfig::default()
        };
        let ledger = MarksLedger::create(&mut disk, config.core, &marks, |_| true);
        let mut store = Store::new(config, ClusterId([1; 16]), ledger.expect("a ledger"));
        let log = store.create(PartitionSpec {
            topic_id: PARTITION.0,
            topic: "orders".to_owned(),
            partition: PARTITION.1,
            quorum: highwater_store::Quorum::OfSeveral,
            has_peers: true,
            config: LogConfig::default(),
        });
        let mut replicas = Replicas::default();
        replicas.add(&store, log, incarnation(me), Epoch(0), true);
        let mut node = Node {
            store,
            log,
            replicas,
            out: Outbox::default(),
            requests: Vec::new(),
            more: Vec::new(),
            events: Vec::new(),
            effects: Vec::new(),
            has_snapshot: false,
            lanes: Default::default(),
            frames: Default::default(),
            batches: Default::default(),
        };
        for peer in (0..NODES).filter(|peer| *peer != me) {
            let (store, out) = (&mut node.store, &mut node.out);
            node.replicas
                .peer_up(now, store, log, incarnation(peer), out);
        }
        node
    }

    /// What was asked of the disk is done, and what there is for other nodes goes into frames.
    pub fn turn(&mut self, now: Now) {
        self.replicas.tick(now, &mut self.store, &mut self.out);
        self.replicas.end_turn(now, &mut self.store, &mut self.out);
        self.store.end_turn(now, &mut self.requests);
        while !self.requests.is_empty() {
            for request in self.requests.drain(..) {
                let bytes = match &request.operation {
                    DiskOperation::Attach { .. } | DiskOperation::Detach { .. } => continue,
                    DiskOperation::Write { len, offset, .. } => {
                        self.has_snapshot |= *offset == 0;
                        *len
                    }
                    _ => 0,
                };
                let completion = DiskCompletion {
                    token: request.token,
                    result: Ok(bytes),
                };
                let events = &mut self.events;
                self.store.complete(now, completion, &mut self.more, events);
            }
            std::mem::swap(&mut self.requests, &mut self.more);
        }
        self.out
            .effects
            .extend(self.events.drain(..).map(Effect::Store));
        while !self.out.effects.is_empty() {
            std::mem::swap(&mut self.effects, &mut self.out.effects);
            for effect in self.effects.drain(..) {
                if let Effect::Store(event) = effect {
                    self.replicas.handle(&mut self.store, &event, &mut self.out);
                }
            }
        }
        let mut pieces = self.out.pieces.drain(..);
        for sent in self.out.to_send.drain(..) {
            let to = sent.to.0 as usize;
            let (lane, frame) = (&mut self.lanes[to], &mut self.frames[to]);
            match sent.sent {
                Sent::Message(message) => lane.encode(frame, PARTITION, &message),
                Sent::Corrupt(_)
                | Sent::ProducersRequest(_)
                | Sent::Producers(..)
                | Sent::Control(_) => {
                    panic!("{:?}", sent.sent)
                }
                Sent::Batches {
                    committed,
                    pieces: of_batches,
                    ..
                } => {
                    let batches = &mut self.batches[to];
                    let start = batches.len();
                    for piece in pieces.by_ref().take(of_batches.len()) {
                        match piece {
                            ReadPiece::Memory(slice) => batches.extend_from_slice(slice.bytes()),
                            ReadPiece::File { .. } => panic!("it is in memory"),
                        }
                    }
                    let header = BatchHeader::parse(&batches[start..]).expect("whole batches");
                    let first = (Offset(header.base_offset), batches.len() - start);
                    frame.first_offset(first.0);
                    lane.announce(frame, PARTITION, committed, first);
                }
            }
        }
    }

    fn receive(&mut self, now: Now, from: usize, frame: &[u8]) {
        let mut entries = self.lanes[from].decode(&frame[4..]).expect("it is whole");
        let leader = incarnation(from);
        while let Some(entry) = entries.take_next().expect("it is whole") {
            let (store, log, out) = (&mut self.store, self.log, &mut self.out);
            match entry {
                Entry::Message(_, message) => {
                    self.replicas.receive(store, log, leader, message, out);
                }
                Entry::Batches {
                    epoch,
                    committed,
                    first,
                    bytes,
                    ..
                } => {
                    let batches = Batches {
                        leader,
                        epoch,
                        committed,
                        first,
                        bytes,
                    };
                    let taken = self.replicas.take(now, store, log, batches, out);
                    taken.expect("it is whole");
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

/// Every node takes a turn, and what it has for the others arrives.
pub fn round(nodes: &mut [Node; NODES], now: Now, frame: &mut Vec<u8>) {
    for from in 0..NODES {
        nodes[from].turn(now);
        for to in 0..NODES {
            if !nodes[from].frames[to].is_empty() {
                frame.clear();
                nodes[from].frames[to].finish(frame);
                frame.append(&mut nodes[from].batches[to]);
                nodes[to].receive(now, from, frame);
            }
        }
    }
}

pub fn batch() -> Vec<u8> {
    let mut bytes = vec![0u8; 61 + 500];
    let length = (bytes.len() - 12) as i32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[16] = 2;
    bytes[43..57].fill(0xff);
    bytes[57..61].copy_from_slice(&1i32.to_be_bytes());
    let crc = highwater_base::crc::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}
