//! Well-formed entries that say anything, sent to the cores of a running cluster.
//!
//! The protocol does not tolerate nodes that lie, so logs may diverge here. But no process may panic, and
//! every store must keep its invariants.

use highwater_base::crc::crc32c;
use highwater_base::prng::Prng;
use highwater_base::record_batch::patch_offset_and_epoch;
use highwater_base::{Digest, Epoch, NodeId, Offset, PartitionIndex, Position, TopicId};
use highwater_consensus::{Ballot, Fenced, Incarnation, Partition, Proposal, Quorum, SetVersion};
use highwater_membership::{Fence, Order, Report};
use highwater_peer::{Frame, HEADER_BYTES};
use highwater_replication::Effect;
use highwater_sim_machines::Place;

use crate::core::Core;
use crate::failover::wait;
use crate::node::METADATA;
use crate::run::World;
use crate::{batch, seeds};

const MS: u64 = 1_000_000;
const PARTITIONS: u64 = 2;
const FRAMES: usize = 300;

/// A core gets a frame, without its length, on a connection of another node. False if it has none.
pub fn inject(world: &mut World, to: Place, from: NodeId, frame: &[u8]) -> bool {
    let network = &world.machines.network;
    let is_it = |(id, place): &(_, Place)| {
        *place == to && network.other_machine(*id) == Some(from.0 as usize)
    };
    let Some((connection, _)) = network.ends().find(is_it) else {
        return false;
    };
    let received = world.machines.step(to, |core, now, out| {
        core.replicate(now, out, |replicator, step| {
            replicator.receive(step, connection, (frame, None))
        })
    });
    received.is_some()
}

/// Draws values near those that a core has, and some at the limits of their types.
struct Generator<'a> {
    prng: &'a mut Prng,
    core: &'a Core,
    from: NodeId,
    partition: Partition,
}

impl Generator<'_> {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.prng.below(all.len() as u64) as usize]
    }

    fn log(&self) -> Option<highwater_store::LogId> {
        match self.partition == METADATA {
            true => self.core.metadata.as_ref().map(|it| it.log),
            false => self.core.logs.get(&self.partition).copied(),
        }
    }

    fn epoch(&mut self) -> Epoch {
        let known = self.log().map_or(0, |log| self.core.store.epoch(log).0);
        match self.prng.below(100) {
            0 => Epoch(self.pick(&[0, i32::MAX as u32, 1 << 31, u32::MAX])),
            _ => Epoch(known.saturating_add_signed(self.pick(&[-1, 0, 0, 0, 0, 1, 1, 2]))),
        }
    }

    fn offset(&mut self) -> Offset {
        let store = &self.core.store;
        let known = self.log().map_or([Offset::ZERO; 4], |log| {
            let end = store.log_end(log);
            [store.first_offset(log), store.committed_end(log), end, end]
        });
        match self.prng.below(40) {
            0 => Offset(self.pick(&[i64::MIN, -1, 0, 1 << 61, i64::MAX])),
            _ => self
                .pick(&known)
                .plus(self.pick(&[-3, -1, 0, 0, 0, 0, 1, 9])),
        }
    }

    fn number(&mut self) -> u64 {
        self.pick(&[0, 0, 1, 2, u64::MAX])
    }

    fn node(&mut self) -> Incarnation {
        let node = self.pick(&[self.from, self.from, NodeId(0), NodeId(1), NodeId(-1)]);
        let known = self.core.cluster.node(node).map(|it| it.incarnation);
        let registration = self.number();
        known.unwrap_or(Incarnation { node, registration })
    }

    fn position(&mut self) -> Position {
        let (epoch, end) = (self.epoch(), self.offset());
        Position { epoch, end }
    }

    fn set_version(&mut self) -> SetVersion {
        let (term, number) = (self.epoch(), self.number() as u32);
        SetVersion { term, number }
    }

    fn batch(&mut self, base: Offset) -> Vec<u8> {
        let mut bytes = match self.partition == METADATA {
            true => batch::of_metadata(0),
            false if self.prng.chance(1, 2) => batch::of_producer(1, self.number() as i32),
            false => batch::of_client(self.prng.next_u64()),
        };
        patch_offset_and_epoch(&mut bytes, base, Epoch(0));
        bytes[12..16].copy_from_slice(&self.epoch().0.to_be_bytes());
        bytes
    }

    /// The fields of a Lead after its alias. Its epochs mostly begin as those of the log here.
    fn lead(&mut self, out: &mut Vec<u8>) {
        let known = self.log().map(|log| self.core.store.epochs(log));
        let mut epochs = known.unwrap_or_default().to_vec();
        epochs.retain(|_| self.prng.chance(7, 8));
        let (epoch, start) = (self.epoch(), self.offset());
        epochs.retain(|it| it.0 < epoch || self.prng.chance(1, 8));
        epochs.push((epoch, start));
        let first = [Offset::ZERO, self.offset()];
        let (first, end) = (self.pick(&first), self.offset().max(start));
        out.extend(self.partition.0.0);
        out.extend(self.partition.1.0.to_le_bytes());
        out.extend(epoch.0.to_le_bytes());
        out.extend(
            [first, end, self.offset()]
                .iter()
                .flat_map(|it| it.0.to_le_bytes()),
        );
        out.extend((epochs.len() as u32).to_le_bytes());
        for (epoch, start) in epochs {
            out.extend(epoch.0.to_le_bytes());
            out.extend(start.0.to_le_bytes());
        }
    }

    /// An entry with an alias, by the table in `highwater_peer`: a lane encodes only those that fit it.
    fn of_lane(&mut self, alias: u32, out: &mut Vec<u8>, batches: &mut Vec<u8>) {
        let (kind, base) = (
            self.pick(&[1, 1, 2, 2, 3, 4, 5, 5, 5, 14, 15]),
            self.offset(),
        );
        if kind == 5 && self.prng.chance(3, 4) {
            out.push(25);
            out.extend(base.0.to_le_bytes());
        }
        out.push(kind);
        out.extend(alias.to_le_bytes());
        let (epochs, offsets) = match kind {
            2 => (2, 2),
            3 => (0, 2),
            4 => (2, 0),
            15 => (1, 0),
            _ => (0, 0),
        };
        (0..epochs).for_each(|_| out.extend(self.epoch().0.to_le_bytes()));
        (0..offsets).for_each(|_| out.extend(self.offset().0.to_le_bytes()));
        match kind {
            1 => self.lead(out),
            2 => out.push(self.pick(&[0, 1])),
            5 => {
                let batch = self.batch(base);
                out.extend((batch.len() as u32).to_le_bytes());
                out.extend(self.pick(&[i32::MIN, -1, 0, 0, 9, i32::MAX]).to_le_bytes());
                batches.extend(batch);
            }
            14 | 15 => out.extend(self.number().to_le_bytes()),
            _ => {}
        }
    }

    fn ballot(&mut self) -> Ballot {
        self.partition = METADATA;
        let (term, position, voters) = (self.epoch(), self.position(), self.set_version());
        let (sent_at_ns, in_doubt) = (self.number(), self.prng.chance(1, 4));
        self.pick(&[
            Ballot::RequestPreVote {
                term,
                position,
                voters,
            },
            Ballot::RequestVote {
                term,
                position,
                voters,
            },
            Ballot::HeartbeatAck {
                term,
                sent_at_ns,
                voters,
            },
            Ballot::Heartbeat { term, sent_at_ns },
            Ballot::PreVoted { term, in_doubt },
            Ballot::Voted { term, in_doubt },
            Ballot::Abstains { term },
            Ballot::StaleTerm { term },
        ])
    }

    fn report(&mut self) -> Option<Report> {
        let (partition, from) = (self.partition, self.node());
        let (epoch, promised) = (self.epoch(), self.epoch());
        Some(match self.prng.below(6) {
            0 => Report::Refused {
                partition,
                epoch,
                promised,
            },
            1 => Report::Abandoned {
                partition,
                epoch,
                promised,
            },
            2 => Report::Heartbeat {
                from,
                sent_at_ns: self.number(),
                is_healthy: self.prng.chance(1, 2),
                unreachable: (0..self.prng.below(4) as i32).map(NodeId).collect(),
            },
            3 => {
                let fenced = Fenced {
                    epoch,
                    replica: from,
                    position: self.position(),
                    is_complete: self.prng.chance(3, 4),
                    has_corrupt_tail: self.prng.chance(1, 4),
                    is_tail_in_doubt: self.prng.chance(1, 4),
                };
                Report::Fenced(partition, fenced)
            }
            4 => {
                let (first, count) = (self.prng.below(3) as i32, 1 + self.prng.below(3) as i32);
                let quorum = Quorum::new((first..first + count).map(NodeId).collect(), 1);
                let version = self.number() as u32;
                let proposal = Proposal {
                    epoch,
                    version,
                    quorum,
                };
                Report::Propose {
                    partition,
                    from,
                    proposal,
                }
            }
            _ => {
                let mut registration = self.core.cluster.node(from.node)?.registration.clone();
                registration.starts = registration.starts.wrapping_add(self.number());
                registration.cores = self.pick(&[0, 1, 2, u16::MAX]);
                Report::Register(registration)
            }
        })
    }

    /// An entry without an alias.
    fn of_frame(&mut self, frame: &mut Frame, batches: &mut Vec<u8>) {
        let (partition, from) = (self.partition, self.offset());
        match self.prng.below(18) {
            0..3 => frame.ballot(self.ballot()),
            3..7 => self.report().iter().for_each(|report| frame.report(report)),
            7 => {
                let (epoch, version) = (self.epoch(), self.number() as u32);
                frame.order(&Order::Fence(vec![Fence {
                    partition,
                    epoch,
                    version,
                }]));
            }
            8 => frame.order(&Order::Heard {
                sent_at_ns: self.number(),
                upto: from,
            }),
            9 => {
                if let Some(control) = self.core.replicator.control() {
                    let mut voters = control.voters().clone();
                    voters.version = self.set_version();
                    voters.voters.truncate(self.pick(&[1, 2, 3, 3, 3]));
                    frame.voters(&voters);
                }
            }
            10 => frame.missing(partition, from),
            11 => {
                batches.extend(self.batch(from));
                frame.found(partition, from, Some(batches.len()));
            }
            12 => frame.digest(
                partition,
                Digest {
                    from,
                    to: self.offset(),
                    checksum: 0,
                },
            ),
            13 => frame.corrupt(partition, from),
            14 => frame.request_producers(partition, from),
            15 if self.prng.chance(1, 3) => frame.detached(self.prng.chance(1, 2)),
            15 if self.prng.chance(1, 2) => frame.sync_state(&highwater_membership::SyncState {
                behind: vec![partition],
                arrived: vec![partition],
            }),
            15 => frame.in_sync(self.prng.chance(1, 2)),
            16 => frame.reply(self.number(), b"{}"),
            _ => {
                let state = self
                    .log()
                    .and_then(|log| self.core.store.export_producers(log, from));
                frame.producers(partition, from, &state.unwrap_or_default());
            }
        }
    }

    /// A frame without its length.
    fn frame(&mut self) -> Vec<u8> {
        let (mut entries, mut batches) = (Vec::new(), Vec::new());
        if self.prng.chance(2, 3) {
            let alias = self.prng.below(2) as u32;
            for _ in 0..=self.prng.below(4) {
                self.of_lane(alias, &mut entries, &mut batches);
            }
        } else {
            let mut frame = Frame::default();
            self.of_frame(&mut frame, &mut batches);
            frame.finish(&mut entries);
            entries.drain(..HEADER_BYTES);
        }
        let head = [crc32c(&entries), entries.len() as u32].map(u32::to_le_bytes);
        [head.as_flattened(), &entries, &batches].concat()
    }
}

fn partition(number: u64) -> Partition {
    match number < PARTITIONS {
        true => (TopicId([1; 16]), PartitionIndex(number as i32)),
        false => METADATA,
    }
}

fn start(world: &mut World, node: usize) -> Vec<Place> {
    world.start(node);
    let places: Vec<Place> = world.machines.services().map(|it| it.0).collect();
    for place in &places {
        let core = world.machines.service_mut(*place).expect("it runs");
        core.has_faulty_peers = true;
    }
    places
}

/// The reasons for which entries were rejected.
fn run(seed: u64) -> Vec<String> {
    let mut prng = Prng::new(seed);
    let mut world = World::with(Prng::new(seed), 3, 3, PARTITIONS as u32, (50_000, 150_000));
    let mut places = (0..3).fold(Vec::new(), |_, node| start(&mut world, node));
    wait(&mut world, |world| {
        (0..PARTITIONS).all(|it| !world.leaders(partition(it)).is_empty())
    });
    world.pass(20 * MS);
    for _ in 0..FRAMES {
        let to = places[prng.below(places.len() as u64) as usize];
        let from = NodeId((to.machine as i32 + 1 + prng.below(2) as i32) % 3);
        let partition = partition(prng.below(PARTITIONS + 1));
        let core = world.machines.service(to).expect("it runs");
        let prng = &mut prng;
        let frame = Generator {
            prng,
            core,
            from,
            partition,
        }
        .frame();
        inject(&mut world, to, from, &frame);
        let value = prng.next_u64();
        world
            .machines
            .step(to, |core, now, _| core.append(now, partition, value));
        if prng.chance(1, 100) {
            world.kill(to.machine);
            places = start(&mut world, to.machine);
        }
        let pause_ns = [0, 0, 200_000, 5 * MS, 30 * MS][prng.below(5) as usize];
        let until_ns = world.machines.now().monotonic_ns + pause_ns;
        while world.machines.next(until_ns).is_some() {}
    }
    let faults = world.machines.services().flat_map(|it| &it.1.faults);
    let reason = |fault: &Effect| match fault {
        Effect::Rejected(rejection) => Some(rejection.reason.clone()),
        _ => None,
    };
    faults.filter_map(reason).collect()
}

#[test]
fn no_entry_of_a_peer_causes_a_panic() {
    let mut reasons = Vec::new();
    seeds::run_seeds(100, run, |more| reasons.extend(more));
    for expected in [
        "has another leader",
        "do not ascend",
        "acknowledges more",
        "partition_leader_epoch",
        "in the name of node",
        "has not sent",
        "another core",
        "is outside 0 to",
    ] {
        let count = reasons.iter().filter(|it| it.contains(expected)).count();
        assert!(count > 0, "no rejection says {expected:?}");
    }
}
