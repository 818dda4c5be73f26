//! Checks of an entry that need no log: the ranges of its numbers, and whether its sender may send it.
//!
//! What passes here cannot overflow the arithmetic of the protocol. Checks against a log are in
//! `highwater_consensus::Replica::reason_to_reject`.

use highwater_base::{CoreId, Epoch, NodeId, Now, Offset, Position};
use highwater_consensus::{Ballot, Message, Partition, SetVersion};
use highwater_links::{Identity, Peer};
use highwater_membership::{Order, Registration, Report};
use highwater_peer::{Entry, GenerationEntry};

/// Kafka's leader epochs are signed. The same limit serves for other 32-bit counters.
const COUNTER_MAX: u32 = i32::MAX as u32;
/// No log gets that far, and sums of such offsets do not overflow.
const OFFSET_MAX: i64 = 1 << 61;
/// Every core of a registered node is dialled.
const CORES_MAX: u16 = 4096;
/// Racks and host names go to clients in Kafka's strings.
const NAME_BYTES_MAX: usize = i16::MAX as usize;

type Checked = Result<(), String>;

/// The partition that an entry is about.
pub(crate) fn partition_of(entry: &Entry<'_>) -> Option<Partition> {
    match entry {
        Entry::Message(partition, _)
        | Entry::Batches { partition, .. }
        | Entry::Corrupt(partition, _)
        | Entry::ProducersRequest(partition, _)
        | Entry::Producers(partition, ..)
        | Entry::Digest(partition, _)
        | Entry::Generation(partition, _)
        | Entry::Missing { partition, .. }
        | Entry::Found { partition, .. } => Some(*partition),
        _ => None,
    }
}

/// Fails with the reason for the log.
pub(crate) fn check(
    now: Now,
    (me, metadata): (&Identity, Partition),
    from: Peer,
    entry: &Entry<'_>,
) -> Checked {
    let is_control = match entry {
        Entry::Hello(_) | Entry::Call(_) | Entry::Ask(_) | Entry::Answer(_) => false,
        _ => partition_of(entry).is_none_or(|partition| partition == metadata),
    };
    if is_control && (me.core, from.core) != (CoreId(0), CoreId(0)) {
        return Err(
            "an entry of the control plane arrived on a link of another core than 0".into(),
        );
    }
    match entry {
        Entry::Message(_, message) => check_message(message),
        Entry::Batches {
            epoch,
            committed,
            first,
            ..
        } => epochs([*epoch]).and(offsets([*committed, first.unwrap_or_default()])),
        Entry::Corrupt(_, from)
        | Entry::ProducersRequest(_, from)
        | Entry::Producers(_, from, _)
        | Entry::Missing { from, .. }
        | Entry::Found { from, .. } => offsets([*from]),
        Entry::Digest(_, digest) => offsets([digest.from, digest.to]),
        Entry::Generation(_, entry) => check_generation(entry),
        Entry::Report(report) => check_report(from.node, report),
        Entry::Order(Order::Heard { sent_at_ns, upto }) => {
            echoed_time(now, *sent_at_ns).and(offsets([*upto]))
        }
        Entry::Order(Order::Fence(fences)) => epochs(fences.iter().map(|fence| fence.epoch)),
        Entry::Ballot(ballot) => check_ballot(now, ballot),
        Entry::Voters(voters) => set_version(voters.version),
        Entry::Order(Order::Refuse(_))
        | Entry::Hello(_)
        | Entry::InSync(_)
        | Entry::SyncState(_)
        | Entry::Detached(_)
        | Entry::Ask(_)
        | Entry::Answer(_)
        | Entry::Request { .. }
        | Entry::Call(_)
        | Entry::Reply { .. } => Ok(()),
    }
}

fn check_message(message: &Message) -> Checked {
    match message {
        Message::Lead(lead) => {
            epochs(lead.epochs.iter().map(|it| it.0).chain([lead.epoch]))?;
            offsets(lead.epochs.iter().map(|it| it.1))?;
            offsets([lead.first, lead.end, lead.committed])
        }
        Message::Ack(ack) => epochs([ack.epoch, ack.held]).and(offsets([ack.durable, ack.end])),
        Message::Commit {
            epoch,
            upto,
            log_start,
        } => epochs([*epoch]).and(offsets([*upto, *log_start])),
        Message::Outbid { epoch, promised } => epochs([*epoch, *promised]),
        Message::Confirm { epoch, .. } | Message::Confirmed { epoch, .. } => epochs([*epoch]),
    }
}

fn check_generation(entry: &GenerationEntry<'_>) -> Checked {
    match entry {
        GenerationEntry::Status(status) | GenerationEntry::ProducersAtBase(status, _) => {
            offsets([status.id.base, status.log_start, status.aged_base])?;
            match status.log_start < status.id.base && status.aged_base <= status.id.base {
                true => epochs([status.epoch]),
                false => Err("its generation ends before its log start or its aged base".into()),
            }
        }
        GenerationEntry::PieceRequest(name) | GenerationEntry::Piece(name, _) => {
            offsets([name.id.base])
        }
    }
}

fn check_report(sender: NodeId, report: &Report) -> Checked {
    let about = |node: NodeId| match node == sender {
        true => Ok(()),
        false => Err(format!("it reports in the name of node {}", node.0)),
    };
    match report {
        Report::Register(registration) => {
            about(registration.node).and(check_registration(registration))
        }
        Report::Heartbeat { from, .. } => about(from.node),
        Report::Fenced(_, fenced) => {
            about(fenced.replica.node)?;
            epochs([fenced.epoch]).and(position(fenced.position))
        }
        Report::Refused {
            epoch, promised, ..
        }
        | Report::Abandoned {
            epoch, promised, ..
        } => epochs([*epoch, *promised]),
        Report::Propose { from, proposal, .. } => about(from.node).and(epochs([proposal.epoch])),
    }
}

fn check_registration(registration: &Registration) -> Checked {
    let (node, cores) = (registration.node.0, registration.cores);
    let rack = registration.rack.as_deref().unwrap_or_default();
    if !(0..NodeId::LIMIT).contains(&node) {
        Err(format!("node id {node} is not below {}", NodeId::LIMIT))
    } else if !(1..=CORES_MAX).contains(&cores) {
        Err(format!(
            "it registers {cores} cores, allowed is 1 to {CORES_MAX}"
        ))
    } else if rack.len().max(registration.client_address.0.len()) > NAME_BYTES_MAX {
        Err(format!(
            "its rack or host name is longer than {NAME_BYTES_MAX} bytes"
        ))
    } else {
        Ok(())
    }
}

fn check_ballot(now: Now, ballot: &Ballot) -> Checked {
    match *ballot {
        Ballot::RequestPreVote {
            term,
            position: at,
            voters,
            ..
        }
        | Ballot::RequestVote {
            term,
            position: at,
            voters,
            ..
        } => epochs([term]).and(position(at)).and(set_version(voters)),
        Ballot::HeartbeatAck {
            term,
            sent_at_ns,
            voters,
            ..
        } => {
            echoed_time(now, sent_at_ns)?;
            epochs([term]).and(set_version(voters))
        }
        Ballot::PreVoted { term, .. }
        | Ballot::Voted { term, .. }
        | Ballot::Abstains { term }
        | Ballot::Heartbeat { term, .. }
        | Ballot::StaleTerm { term, .. } => epochs([term]),
    }
}

/// A time of this node's clock that the peer sends back. A lease counts from it.
fn echoed_time(now: Now, sent_at_ns: u64) -> Checked {
    match now.reached(sent_at_ns) {
        true => Ok(()),
        false => Err("it answers a heartbeat that this process has not sent".into()),
    }
}

fn position(position: Position) -> Checked {
    epochs([position.epoch]).and(offsets([position.end]))
}

fn set_version(version: SetVersion) -> Checked {
    match version.number {
        0..=COUNTER_MAX => epochs([version.term]),
        number => Err(format!("voter set number {number} is above {COUNTER_MAX}")),
    }
}

fn epochs(epochs: impl IntoIterator<Item = Epoch>) -> Checked {
    match epochs.into_iter().find(|epoch| epoch.0 > COUNTER_MAX) {
        Some(epoch) => Err(format!("epoch {} is above {COUNTER_MAX}", epoch.0)),
        None => Ok(()),
    }
}

fn offsets(offsets: impl IntoIterator<Item = Offset>) -> Checked {
    let is_wrong = |offset: &Offset| !(0..=OFFSET_MAX).contains(&offset.0);
    match offsets.into_iter().find(is_wrong) {
        Some(offset) => Err(format!("offset {offset} is outside 0 to {OFFSET_MAX}")),
        None => Ok(()),
    }
}
