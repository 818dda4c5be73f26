//! A node with one topic, stepped by hand: what the reactor does around
//! the shard, without sockets and with a disk that keeps nothing.

use std::sync::Arc;

use highwater_base::disk::{DiskCompletion, DiskRequest};
use highwater_base::{ClusterId, CoreId, Now, PartitionIndex};
use highwater_broker::identity::NodeIdentity;
use highwater_broker::message::Message;
use highwater_broker::partition_table::PartitionTable;
use highwater_broker::replicas::{Replicas, partition_spec};
use highwater_broker::shard::{Shard, ShardParts};
use highwater_meta::config::{NodeConfig, TopicConfig};
use highwater_meta::{Image, MetadataRecord};
use highwater_port::{
    Command, ConnectionId, ConnectionInfo, Frame, FrameVerdict, Outbox, SendPiece, Service,
    VolumeGauge,
};
use highwater_store::{
    LedgerImage, LogConfig, MarksLedger, PartitionSpec, Quorum, Store, StoreConfig,
};

use crate::Meter;
use crate::disk::{EmptyDisk, acknowledge};
use crate::inputs::{START, STEP_NS, TOPIC};

/// No segment is full within the steps that are counted: beginning one is no part of a turn.
const SEGMENT_BYTES: u64 = 1 << 30;
/// Small, so that it is soon full; from then on windows of memory are used again, as in a broker that
/// has run for a while. New ones are zeroed, which would be most of what is counted.
const TAIL_CACHE_BYTES: usize = 8 << 20;
/// Records of 1 KiB in each of the batches that fill it.
pub const FILL_RECORDS: u32 = 64;
/// How many of them fill it twice over.
pub const FILL_STEPS: usize = 2 * TAIL_CACHE_BYTES / (FILL_RECORDS as usize * 1024);
/// A request is answered within so many turns.
const TURNS_MAX: usize = 16;
const CLUSTER: ClusterId = ClusterId([1; 16]);
/// The only topic.
pub const TOPIC_NAME: &str = "orders";

/// A store over an empty disk.
///
/// # Panics
/// Never: the disk refuses nothing.
#[must_use]
pub fn store() -> Store {
    let marks = LedgerImage::read(&EmptyDisk).expect("no marks are readable marks");
    let ledger = MarksLedger::create(&mut EmptyDisk, CoreId(0), &marks, |_| true);
    let config = StoreConfig {
        tail_cache_bytes: TAIL_CACHE_BYTES,
        first_segment_bytes: SEGMENT_BYTES,
        ..StoreConfig::default()
    };
    Store::new(config, CLUSTER, ledger.expect("the disk takes it"))
}

/// The one partition, with this configuration.
#[must_use]
pub fn log_spec(config: LogConfig) -> PartitionSpec {
    PartitionSpec {
        topic_id: TOPIC,
        topic: TOPIC_NAME.to_owned(),
        partition: PartitionIndex(0),
        quorum: Quorum::OfOne,
        has_peers: false,
        config,
    }
}

/// Allows writes to topics with `count` prefixes, of which the first matches.
fn enforce(config: &mut NodeConfig, image: &mut Image, count: usize, roles: usize) {
    config.authorization_mode = "enforce".into();
    image.configure_node(config);
    for index in 0..roles {
        image.apply(&MetadataRecord::Membership {
            is_present: true,
            role: format!("Group:{index}"),
            member: "User:ANONYMOUS".into(),
        });
    }
    for index in 0..count {
        image.apply(&MetadataRecord::Acl {
            codes: [2, 4, 4, 3],
            is_present: true,
            name: if index == 0 {
                TOPIC_NAME.into()
            } else {
                format!("order{index}")
            },
            principal: index
                .checked_rem(roles)
                .map_or("User:ANONYMOUS".into(), |it| format!("Group:{it}")),
            host: "*".into(),
        });
    }
}

/// What a node has.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub cores: usize,
    pub partitions: usize,
    pub acls: usize,
    /// Of the client. If it has any, the ACLs are theirs.
    pub roles: usize,
}

impl Shape {
    /// One core and one partition.
    pub const PLAIN: Shape = Shape {
        cores: 1,
        partitions: 1,
        acls: 0,
        roles: 0,
    };

    /// 16 partitions, spread over the cores.
    #[must_use]
    pub fn of_cores(cores: usize) -> Shape {
        Shape {
            cores,
            partitions: 16,
            acls: 0,
            roles: 0,
        }
    }
}

/// The shards, one connection to the first, and what is under way.
pub struct Node {
    shards: Vec<Shard>,
    /// Messages between cores that are not delivered yet: from, to, and what.
    mail: Vec<(CoreId, CoreId, Message)>,
    /// How many the last request has caused.
    pub messages: usize,
    outs: Vec<Outbox<Message>>,
    commands: Vec<Command<Message>>,
    requests: Vec<DiskRequest>,
    completions: Vec<DiskCompletion>,
    now: Now,
    connection: ConnectionId,
    /// Bytes of the last request's answer, length prefix included.
    answer: Vec<u8>,
}

impl Node {
    /// A node that has just started, with a client.
    ///
    /// # Panics
    /// When the broker's own defaults are refused.
    #[must_use]
    pub fn start(shape: Shape) -> Node {
        let (mut shards, mut outs): (Vec<_>, Vec<_>) = (0..shape.cores)
            .map(|core| (new_shard(shape, core), Outbox::default()))
            .unzip();
        let connection = ConnectionId(1);
        shards
            .iter_mut()
            .zip(&mut outs)
            .for_each(|(shard, out)| shard.on_start(START, out));
        shards[0].on_connection(
            START,
            connection,
            &ConnectionInfo::in_memory(),
            &mut outs[0],
        );
        Node {
            shards,
            outs,
            mail: Vec::new(),
            messages: 0,
            commands: Vec::new(),
            requests: Vec::new(),
            completions: Vec::new(),
            now: START,
            connection,
            answer: Vec::new(),
        }
    }

    /// The answer to the last request, without its length prefix.
    #[must_use]
    pub fn answer(&self) -> &[u8] {
        self.answer.get(4..).unwrap_or_default()
    }

    /// Time passes; timers that are due fire.
    pub fn pass(&mut self) {
        self.now.monotonic_ns += STEP_NS;
        for core in 0..self.shards.len() {
            if self.shards[core]
                .next_deadline_ns()
                .is_some_and(|at| self.now.reached(at))
            {
                self.shards[core].on_timer(self.now, &mut self.outs[core]);
                self.turn(core, Meter::Idle);
            }
        }
    }

    /// A request arrives and is answered, turn by turn.
    ///
    /// # Panics
    /// When the connection would be closed or not read on.
    pub fn serve(&mut self, frame: Vec<u8>, meter: Meter) {
        self.answer.clear();
        self.messages = 0;
        let (shard, out) = (&mut self.shards[0], &mut self.outs[0]);
        let (now, connection) = (self.now, self.connection);
        let verdict = Frame::show(frame, |frame| {
            meter.run(|| shard.on_frame(now, connection, frame, out))
        });
        assert_eq!(verdict, FrameVerdict::Continue);
        for _ in 0..TURNS_MAX {
            (0..self.shards.len()).for_each(|core| self.turn(core, meter));
            if !self.answer.is_empty() {
                break;
            }
        }
    }

    /// The end of a turn: the shard's own part is measured, the reactor's and the disk's is not.
    fn turn(&mut self, core: usize, meter: Meter) {
        let (shard, out, now) = (&mut self.shards[core], &mut self.outs[core], self.now);
        let core = CoreId(core as u16);
        for (from, _, message) in self.mail.extract_if(.., |it| it.1 == core) {
            meter.run(|| shard.on_message(now, from, message, out));
        }
        meter.run(|| shard.end_turn(now, out));
        out.swap(&mut self.commands, &mut self.requests);
        let mut has_sent = false;
        for command in self.commands.drain(..) {
            match command {
                Command::Send(_, piece) => {
                    has_sent = true;
                    match &piece {
                        SendPiece::Bytes(bytes) => self.answer.extend_from_slice(bytes),
                        SendPiece::Memory(slice) => self.answer.extend_from_slice(slice.bytes()),
                        other => panic!("what is in memory is sent from memory, not by {other:?}"),
                    }
                    if let SendPiece::Bytes(bytes) = piece {
                        out.recycle(bytes);
                    }
                }
                Command::Mail(to, message) | Command::Continue(to, message) => {
                    self.messages += 1;
                    self.mail.push((core, to, message));
                }
                other => panic!("one request at a time needs no {other:?}"),
            }
        }
        let completions = self.requests.drain(..);
        self.completions
            .extend(completions.filter_map(|request| acknowledge(&request)));
        if has_sent {
            let connection = self.connection;
            meter.run(|| shard.on_drained(now, connection, out));
        }
        for completion in self.completions.drain(..) {
            meter.run(|| shard.on_disk(now, completion, out));
        }
    }
}

fn new_shard(
    Shape {
        cores,
        partitions,
        acls,
        roles,
    }: Shape,
    core: usize,
) -> Shard {
    let mut config = NodeConfig::load(None, [], &[]).expect("the defaults are valid");
    let mut image = Image::new(config.node_id, TopicConfig::default());
    if acls > 0 {
        enforce(&mut config, &mut image, acls, roles);
    }
    image.apply(&MetadataRecord::Topic {
        topic_id: TOPIC.0,
        name: TOPIC_NAME.to_owned(),
        partitions: partitions as u32,
        core_slot_base: 0,
        config: Vec::new(),
    });
    let (mut store, mut table) = (store(), PartitionTable::default());
    let topic = image.topic(TOPIC).expect("it was applied");
    let own = (core as u32..partitions as u32).step_by(cores);
    let logs =
        Vec::from_iter(own.map(|at| (at, store.create(partition_spec(topic, at, Quorum::OfOne)))));
    table.put(&image, topic, &logs);
    let parts = ShardParts {
        core: CoreId(core as u16),
        node: NodeIdentity {
            bucket: None,
            directory: None,
            client_state: Default::default(),
            store_totals: Default::default(),
            log_levels: Default::default(),
            has_mirrors: Default::default(),
            security: Default::default(),
            cluster_id: CLUSTER,
            config: Arc::new(config),
            advertised: ("localhost".to_owned(), 9092),
            cores,
            volume: VolumeGauge::default(),
        },
        image,
        store,
        table,
        replicas: Replicas::default(),
        metadata: None,
        cluster: None,
        founders: Vec::new(),
        group_id_seed: 1,
        compaction_seed: 1,
    };
    Shard::new(parts)
}
