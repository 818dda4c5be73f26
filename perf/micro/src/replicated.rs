//! A produce with three replicas: all that the leader and both followers execute for it. The nodes run on
//! the simulator's machines, whose disks and network are not counted.

use std::sync::Arc;

use highwater_base::{ClusterId, CoreId, DiskId, NodeId, TopicId};
use highwater_broker::boot::{BootFacts, Metadata, recover_shard};
use highwater_broker::cluster::start::{ClusterStart, founder_addresses};
use highwater_broker::cluster::vote_file::recover_state;
use highwater_broker::identity::NodeIdentity;
use highwater_broker::metadata::snapshots::METADATA_RECORDS_MAX;
use highwater_client::calls::{Call, CreateTopic, FetchMetadata};
use highwater_gossip::discovery::Voter;
use highwater_meta::config::NodeConfig;
use highwater_port::ConnectionId;
use highwater_sim_machines::network::{Arrival, Network};
use highwater_sim_machines::{Machines, Place};
use highwater_store::{Barrier, LedgerImage, Superblock};
use highwater_wire::header::decode_response_header;

use crate::inputs::{Batches, frame, produce_frame_to};
use crate::metered::Metered;
use crate::node::TOPIC_NAME;
use crate::turn::produced_at;
use crate::{Meter, Piece};

const NODES: usize = 3;
const CLUSTER: ClusterId = ClusterId([1; 16]);
/// Virtual time within which the cluster forms or responds.
const SETTLE_MS: u64 = 3000;

/// See the module.
pub struct ReplicatedProduce {
    machines: Machines<Metered>,
    connection: ConnectionId,
    topic: TopicId,
    batches: Batches,
    produced: i64,
    answer: Vec<u8>,
}

fn place(machine: usize) -> Place {
    Place {
        machine,
        core: CoreId(0),
    }
}

fn start(
    machines: &mut Machines<Metered>,
    machine: usize,
) -> Result<(), Box<dyn std::error::Error>> {
    let (now, id, address) = (
        machines.now(),
        machine as i32 + 1,
        Network::address(machine),
    );
    let disk = machines.disk(machine);
    Superblock::format(disk, CLUSTER, NodeId(id), DiskId([id as u8; 16]))?;
    let mut superblock = Superblock::open(disk)?;
    let mut ledgers = LedgerImage::read_of(disk, superblock.runs())?;
    let run = superblock.mark_running(disk, ledgers.newest_run())?;
    ledgers.begin_run(run);
    let founders = Vec::from_iter((0..NODES).map(|at| Voter {
        node_id: at as i32 + 1,
        address: Network::address(at).to_string(),
        disk: None,
    }));
    let config = NodeConfig {
        node_id: id,
        first_segment_bytes: 4 << 20,
        ..NodeConfig::load(None, [], &[])?
    };
    let facts = BootFacts {
        identity: NodeIdentity {
            bucket: None,
            directory: None,
            client_state: Default::default(),
            store_totals: Default::default(),
            log_levels: Default::default(),
            has_mirrors: Default::default(),
            security: Default::default(),
            cluster_id: CLUSTER,
            config: Arc::new(config),
            advertised: (address.ip().to_string(), address.port()),
            cores: 1,
            volume: Default::default(),
        },
        ledgers: &ledgers,
        has_served: false,
        journal_barrier: None,
        is_journal_uncached: false,
        barrier: Barrier::DeviceFlush,
        now,
        seeds: [id as u64; 3],
        metadata_records_max: METADATA_RECORDS_MAX,
        cluster: Some(ClusterStart {
            address,
            rack: None,
            disk: superblock.disk_id,
            starts: superblock.sequence,
            state: recover_state(disk, &mut superblock, &founder_addresses(&founders))?,
            founders,
            ready_line: String::new(),
            logs_per_turn: 1024,
        }),
    };
    let shard = recover_shard(CoreId(0), disk, &facts, Metadata::Log { pass_on: &drop })?;
    superblock.mark_serving(disk, run, 1)?;
    machines.start(machine, vec![Metered(shard, Meter::Idle)]);
    Ok(())
}

impl ReplicatedProduce {
    /// Of one record of 1 KiB.
    ///
    /// # Panics
    /// When the cluster does not form.
    #[must_use]
    pub fn start() -> ReplicatedProduce {
        let mut machines = Machines::with_guests(NODES, 1, (20_000, 30_000), 1);
        (0..NODES).for_each(|at| start(&mut machines, at).expect("an empty disk starts"));
        let mut it = ReplicatedProduce {
            machines,
            connection: ConnectionId(0),
            topic: TopicId([0; 16]),
            batches: Batches::default(),
            produced: 0,
            answer: Vec::new(),
        };
        it.connect(0);
        it.topic = it
            .call(&CreateTopic {
                name: TOPIC_NAME.into(),
                partitions: 1,
                replication_factor: NODES as i16,
                configs: Vec::new(),
            })
            .id;
        let leader = it
            .call(&FetchMetadata {
                topics: Some(vec![TOPIC_NAME.into()]),
            })
            .topics[0]
            .partitions[0]
            .replicas[0];
        it.connect(leader as usize - 1);
        it
    }

    /// Runs until a response has arrived, or the cluster has settled.
    fn run(&mut self) {
        let until_ns = self.machines.now().plus_ms(SETTLE_MS);
        self.answer.clear();
        while self
            .answer
            .split_first_chunk()
            .is_none_or(|(length, rest)| rest.len() < u32::from_be_bytes(*length) as usize)
            && self.machines.next(until_ns).is_some()
        {
            for arrival in self.machines.take_for_guests() {
                match arrival {
                    Arrival::Dialled(_, connection) => {
                        self.connection = connection.expect("the node listens")
                    }
                    Arrival::Bytes(_, bytes) => self.answer.extend(bytes),
                    _ => {}
                }
            }
        }
    }

    fn connect(&mut self, machine: usize) {
        let now_ns = self.machines.now().monotonic_ns;
        self.machines
            .network
            .connect(now_ns, place(NODES), Network::address(machine), 0);
        self.run();
    }

    fn send(&mut self, frame: &[u8]) {
        let now_ns = self.machines.now().monotonic_ns;
        self.machines.network.send(
            now_ns,
            self.connection,
            [&(frame.len() as u32).to_be_bytes(), frame].concat(),
        );
    }

    fn call<C: Call>(&mut self, call: &C) -> C::Answer {
        let version = C::API.version_max().min(C::VERSION_MAX);
        let mut request = frame(C::API, version);
        call.encode(version, &mut request)
            .expect("the request fits");
        self.send(&request);
        self.run();
        let (_, at) =
            decode_response_header(C::API, version, &self.answer[4..]).expect("a response");
        call.decode(version, &self.answer[4 + at..])
            .expect("the request succeeds")
    }
}

impl Piece for ReplicatedProduce {
    fn prepare(&mut self) {
        let batch = self.batches.next_of(1);
        self.send(&produce_frame_to(self.topic, &batch, 1));
        self.produced += 1;
    }

    fn step(&mut self, meter: Meter) {
        (0..NODES).for_each(|at| self.machines.service_mut(place(at)).expect("it runs").1 = meter);
        self.run();
    }

    fn verify(&self) -> Result<(), String> {
        let offset = produced_at(self.answer.get(4..).unwrap_or_default())?;
        (offset + 1 == self.produced)
            .then_some(())
            .ok_or(format!("record {} is at {offset}", self.produced))
    }
}
