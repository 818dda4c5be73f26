//! Fences, their answers and votes. There are many at once when a node dies, so they are fixed numbers.

use highwater_base::{Epoch, NodeId, Offset, Position};
use highwater_consensus::{
    Ballot, Fenced, Incarnation, Partition, Proposal, Quorum, SetVersion, VoterSet,
};
use highwater_membership::{Fence, Order, Report};

use crate::FrameError;
use crate::control;
use crate::fields::{Fields, put, put_partition};
use crate::frame::{Entry, Frame};
use crate::hello::Hello;
use crate::lane::put_version;

pub(crate) const FENCE: u8 = 6;
pub(crate) const FENCED: u8 = 7;
pub(crate) const REFUSED: u8 = 8;
pub(crate) const ABANDONED: u8 = 9;
pub(crate) const BALLOT: u8 = 10;
pub(crate) const TABLE: u8 = 11;
pub(crate) const PROPOSE: u8 = 20;
pub(crate) const VOTERS: u8 = 21;

/// The check for duplicate voters takes quadratic time.
const QUORUM_VOTERS_MAX: u32 = 1024;

const ASK: u8 = 1;
const WOULD: u8 = 2;
const STAND: u8 = 3;
const VOTED: u8 = 4;
const ALIVE: u8 = 5;
const HEARD: u8 = 6;
const LATE: u8 = 7;
const WOULD_IN_DOUBT: u8 = 8;
const VOTED_IN_DOUBT: u8 = 9;
const ABSTAINS: u8 = 10;

/// What a fenced replica says of its log.
const UNVERIFIED: u8 = 0;
const WHOLE: u8 = 1;
/// Such a tail counts as in doubt, too.
const DAMAGED_TAIL: u8 = 2;
const TAIL_IN_DOUBT: u8 = 3;

impl Frame {
    fn table(&mut self, bytes: &[u8]) {
        self.entries.push(TABLE);
        put(&mut self.entries, (bytes.len() as u32).to_le_bytes());
        self.entries.extend_from_slice(bytes);
    }

    /// The first thing that this node says on a connection.
    pub fn hello(&mut self, hello: &Hello) {
        self.table(&control::encode_hello(hello));
    }

    /// For the controller.
    pub fn report(&mut self, report: &Report) {
        match report {
            Report::Register(registration) => self.table(&control::encode_register(registration)),
            Report::Heartbeat {
                from,
                sent_at_ns,
                is_healthy,
                unreachable,
            } => self.table(&control::encode_beat(
                *from,
                *sent_at_ns,
                *is_healthy,
                unreachable,
            )),
            Report::Fenced(partition, fenced) => {
                let out = &mut self.entries;
                out.push(FENCED);
                put_partition(out, *partition);
                put(out, fenced.epoch.0.to_le_bytes());
                put(out, fenced.replica.node.0.to_le_bytes());
                put(out, fenced.replica.registration.to_le_bytes());
                put_position(out, fenced.position);
                out.push(match (fenced.is_complete, fenced.has_corrupt_tail) {
                    (false, _) => UNVERIFIED,
                    (true, false) if fenced.is_tail_in_doubt => TAIL_IN_DOUBT,
                    (true, false) => WHOLE,
                    (true, true) => DAMAGED_TAIL,
                });
            }
            Report::Refused {
                partition,
                epoch,
                promised,
            } => self.promised(REFUSED, *partition, *epoch, *promised),
            Report::Abandoned {
                partition,
                epoch,
                promised,
            } => self.promised(ABANDONED, *partition, *epoch, *promised),
            Report::Propose {
                partition,
                from,
                proposal,
            } => {
                let out = &mut self.entries;
                put_version(out, proposal.version);
                out.push(PROPOSE);
                put_partition(out, *partition);
                put(out, from.node.0.to_le_bytes());
                put(out, from.registration.to_le_bytes());
                put(out, proposal.epoch.0.to_le_bytes());
                put(out, (proposal.quorum.commit_size() as u32).to_le_bytes());
                let voters = proposal.quorum.voters();
                put(out, (voters.len() as u32).to_le_bytes());
                for voter in voters {
                    put(out, voter.0.to_le_bytes());
                }
            }
        }
    }

    fn promised(&mut self, kind: u8, partition: Partition, epoch: Epoch, promised: Epoch) {
        let out = &mut self.entries;
        out.push(kind);
        put_partition(out, partition);
        put(out, epoch.0.to_le_bytes());
        put(out, promised.0.to_le_bytes());
    }

    /// From the controller.
    pub fn order(&mut self, order: &Order) {
        match order {
            Order::Heard { sent_at_ns, upto } => {
                self.table(&control::encode_heard(*sent_at_ns, *upto));
            }
            Order::Refuse(refusal) => self.table(&control::encode_refuse(*refusal)),
            Order::Fence(fences) => {
                let out = &mut self.entries;
                for same in fences.chunk_by(|one, next| one.version == next.version) {
                    put_version(out, same[0].version);
                    out.push(FENCE);
                    put(out, (same.len() as u32).to_le_bytes());
                    for fence in same {
                        put_partition(out, fence.partition);
                        put(out, fence.epoch.0.to_le_bytes());
                    }
                }
            }
        }
    }

    /// Who the voters are.
    pub fn voters(&mut self, voters: &VoterSet) {
        self.entries.push(VOTERS);
        voters.encode(&mut self.entries);
    }

    /// From one voter of the metadata log to another.
    pub fn ballot(&mut self, ballot: Ballot) {
        let out = &mut self.entries;
        let (kind, term) = match ballot {
            Ballot::RequestPreVote { term, .. } => (ASK, term),
            Ballot::PreVoted { term, in_doubt } if in_doubt => (WOULD_IN_DOUBT, term),
            Ballot::PreVoted { term, .. } => (WOULD, term),
            Ballot::RequestVote { term, .. } => (STAND, term),
            Ballot::Voted { term, in_doubt } if in_doubt => (VOTED_IN_DOUBT, term),
            Ballot::Voted { term, .. } => (VOTED, term),
            Ballot::Abstains { term } => (ABSTAINS, term),
            Ballot::Heartbeat { term, .. } => (ALIVE, term),
            Ballot::HeartbeatAck { term, .. } => (HEARD, term),
            Ballot::StaleTerm { term } => (LATE, term),
        };
        out.extend([BALLOT, kind]);
        put(out, term.0.to_le_bytes());
        match ballot {
            Ballot::RequestPreVote {
                position, voters, ..
            }
            | Ballot::RequestVote {
                position, voters, ..
            } => {
                put_position(out, position);
                put_set_version(out, voters);
            }
            Ballot::Heartbeat { sent_at_ns, .. } => put(out, sent_at_ns.to_le_bytes()),
            Ballot::HeartbeatAck {
                sent_at_ns, voters, ..
            } => {
                put(out, sent_at_ns.to_le_bytes());
                put_set_version(out, voters);
            }
            Ballot::PreVoted { .. }
            | Ballot::Voted { .. }
            | Ballot::Abstains { .. }
            | Ballot::StaleTerm { .. } => {}
        }
    }
}

fn put_set_version(out: &mut Vec<u8>, version: SetVersion) {
    put(out, version.term.0.to_le_bytes());
    put(out, version.number.to_le_bytes());
}

fn put_position(out: &mut Vec<u8>, position: Position) {
    put(out, position.epoch.0.to_le_bytes());
    put(out, position.end.0.to_le_bytes());
}

/// Reads what is of none of the kinds that belong to a replica.
pub(crate) fn decode(
    kind: u8,
    version: u32,
    fields: &mut Fields<'_>,
) -> Result<Entry<'static>, FrameError> {
    Ok(match kind {
        FENCE => {
            let count = fields.u32()?;
            // Not more room than the frame has bytes.
            let mut fences = Vec::with_capacity((count as usize).min(fields.rest.len() / 24));
            for _ in 0..count {
                fences.push(Fence {
                    partition: fields.partition()?,
                    epoch: fields.epoch()?,
                    version,
                });
            }
            Entry::Order(Order::Fence(fences))
        }
        FENCED => {
            let (partition, epoch) = (fields.partition()?, fields.epoch()?);
            let replica = incarnation(fields)?;
            let (position, [state]) = (position(fields)?, fields.take()?);
            let fenced = Fenced {
                epoch,
                replica,
                position,
                is_complete: state != UNVERIFIED,
                has_corrupt_tail: state == DAMAGED_TAIL,
                is_tail_in_doubt: state != WHOLE,
            };
            Entry::Report(Report::Fenced(partition, fenced))
        }
        REFUSED | ABANDONED => {
            let partition = fields.partition()?;
            let (epoch, promised) = (fields.epoch()?, fields.epoch()?);
            Entry::Report(match kind {
                REFUSED => Report::Refused {
                    partition,
                    epoch,
                    promised,
                },
                _ => Report::Abandoned {
                    partition,
                    epoch,
                    promised,
                },
            })
        }
        PROPOSE => proposal(version, fields)?,
        BALLOT => Entry::Ballot(decode_ballot(fields)?),
        VOTERS => {
            let decoded = VoterSet::decode(fields.rest);
            let (voters, rest) = decoded.ok_or(FrameError::Truncated("a set of voters"))?;
            fields.rest = rest;
            Entry::Voters(voters)
        }
        TABLE => {
            let bytes = fields.u32()? as usize;
            let parts = fields.rest.split_at_checked(bytes);
            let (bytes, rest) = parts.ok_or(FrameError::Truncated("a table"))?;
            fields.rest = rest;
            control::decode(bytes)?
        }
        kind => return Err(FrameError::Kind(kind)),
    })
}

fn proposal(version: u32, fields: &mut Fields<'_>) -> Result<Entry<'static>, FrameError> {
    let (partition, from) = (fields.partition()?, incarnation(fields)?);
    let (epoch, quorum) = (fields.epoch()?, quorum(fields)?);
    let proposal = Proposal {
        epoch,
        version,
        quorum,
    };
    Ok(Entry::Report(Report::Propose {
        partition,
        from,
        proposal,
    }))
}

fn incarnation(fields: &mut Fields<'_>) -> Result<Incarnation, FrameError> {
    Ok(Incarnation {
        node: NodeId(i32::from_le_bytes(fields.take()?)),
        registration: fields.u64()?,
    })
}

/// No more voters commit than there are, and no two groups of them that commit have nobody in common.
fn quorum(fields: &mut Fields<'_>) -> Result<Quorum, FrameError> {
    let (commit_size, count) = (fields.u32()? as usize, fields.u32()?);
    if count > QUORUM_VOTERS_MAX {
        return Err(FrameError::Quorum(commit_size, count as usize));
    }
    let mut voters = Vec::with_capacity(count as usize);
    for _ in 0..count {
        voters.push(NodeId(i32::from_le_bytes(fields.take()?)));
    }
    let are_different = (1..voters.len()).all(|at| !voters[..at].contains(&voters[at]));
    let is_majority = commit_size <= voters.len() && 2 * commit_size > voters.len();
    match is_majority && are_different {
        true => Ok(Quorum::new(voters, commit_size)),
        false => Err(FrameError::Quorum(commit_size, voters.len())),
    }
}

fn position(fields: &mut Fields<'_>) -> Result<Position, FrameError> {
    let (epoch, end): (Epoch, Offset) = (fields.epoch()?, fields.offset()?);
    Ok(Position { epoch, end })
}

fn set_version(fields: &mut Fields<'_>) -> Result<SetVersion, FrameError> {
    Ok(SetVersion {
        term: fields.epoch()?,
        number: fields.u32()?,
    })
}

fn decode_ballot(fields: &mut Fields<'_>) -> Result<Ballot, FrameError> {
    let [kind] = fields.take()?;
    let term = fields.epoch()?;
    Ok(match kind {
        ASK => Ballot::RequestPreVote {
            term,
            position: position(fields)?,
            voters: set_version(fields)?,
        },
        WOULD | WOULD_IN_DOUBT => Ballot::PreVoted {
            term,
            in_doubt: kind == WOULD_IN_DOUBT,
        },
        STAND => Ballot::RequestVote {
            term,
            position: position(fields)?,
            voters: set_version(fields)?,
        },
        VOTED | VOTED_IN_DOUBT => Ballot::Voted {
            term,
            in_doubt: kind == VOTED_IN_DOUBT,
        },
        ABSTAINS => Ballot::Abstains { term },
        ALIVE => Ballot::Heartbeat {
            term,
            sent_at_ns: fields.u64()?,
        },
        HEARD => Ballot::HeartbeatAck {
            term,
            sent_at_ns: fields.u64()?,
            voters: set_version(fields)?,
        },
        LATE => Ballot::StaleTerm { term },
        kind => return Err(FrameError::Kind(kind)),
    })
}
