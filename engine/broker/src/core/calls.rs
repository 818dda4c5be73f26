//! The calls between the brokers of two nodes: their kinds, their bodies and their bytes.
//!
//! A call may be lost, so its sender decides whether and when to repeat it. The last release reads and
//! writes these bytes too.

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use highwater_base::NodeId;
use highwater_meta::change::{Change, ChangeOutcome};
use highwater_meta::internal_topics;
use highwater_replication::Channel;
use highwater_tiering::checkpointer::messages as checkpoint;
use serde::{Deserialize, Serialize};

use crate::base::envelope::Envelope;
use crate::core::Core;

/// An [`Envelope`] begins with the number of a core, which is never one of these.
const CONSOLE_PREFIX: &[u8] = &[0xff; 2];
const CHECKPOINT_PREFIX: &[u8] = &[0xfe; 2];

/// One message to another node.
#[derive(Debug)]
pub enum NodeCall<'a> {
    /// A change for the controller and its reply, with the sender's ticket. Both are JSON.
    Change(u64, Cow<'a, Change>),
    Changed(u64, Reply),
    /// To the leader of a partition, or its reply.
    Leader(Envelope),
    /// A part of a document between two consoles.
    Console(Vec<u8>),
    Checkpoint(checkpoint::Envelope),
}

/// The response to a forwarded change. Its names are part of the peer protocol.
#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The node is not the controller, and has done nothing.
    NotHere,
    /// The outcome, valid for a node that has applied the metadata log up to `upto`.
    Done { upto: i64, outcome: ChangeOutcome },
}

impl NodeCall<'_> {
    /// False if there is no link to the node.
    pub fn send(&self, core: &mut Core, to: NodeId) -> bool {
        let (channel, bytes) = self.encode();
        let replicator = core.replicator.as_mut();
        replicator.is_some_and(|it| it.call(to, channel, &bytes))
    }

    pub fn encode(&self) -> (Channel, Vec<u8>) {
        match self {
            NodeCall::Change(ticket, change)
                if let Change::CreateInternalTopic(topic) = **change =>
            {
                (Channel::Request(*ticket), json(&topic.creation))
            }
            NodeCall::Change(ticket, change) => (Channel::Request(*ticket), json(change)),
            NodeCall::Changed(ticket, reply) => (Channel::Reply(*ticket), json(reply)),
            NodeCall::Leader(envelope) => {
                let mut bytes = Vec::with_capacity(128);
                envelope.encode(&mut bytes);
                (Channel::Data, bytes)
            }
            NodeCall::Checkpoint(envelope) => (Channel::Data, envelope.encode(CHECKPOINT_PREFIX)),
            NodeCall::Console(bytes) => (Channel::Data, [CONSOLE_PREFIX, bytes].concat()),
        }
    }

    /// # Errors
    /// What is wrong with the bytes. It quotes none of a change, which may hold a credential.
    pub fn decode(channel: Channel, bytes: &[u8]) -> Result<Self, String> {
        let created = || {
            internal_topics::ALL
                .into_iter()
                .find(|it| json(&it.creation) == bytes)
        };
        match channel {
            Channel::Request(ticket) if let Some(topic) = created() => {
                let change = Change::CreateInternalTopic(topic);
                Ok(NodeCall::Change(ticket, Cow::Owned(change)))
            }
            Channel::Request(ticket) => serde_json::from_slice(bytes)
                .map(|it| NodeCall::Change(ticket, it))
                .map_err(|error| format!("invalid change at column {}", error.column())),
            Channel::Reply(ticket) => serde_json::from_slice(bytes)
                .map(|it| NodeCall::Changed(ticket, it))
                .map_err(|error| error.to_string()),
            Channel::Data if let Some(part) = bytes.strip_prefix(CONSOLE_PREFIX) => {
                Ok(NodeCall::Console(part.to_vec()))
            }
            Channel::Data if let Some(body) = bytes.strip_prefix(CHECKPOINT_PREFIX) => {
                checkpoint::Envelope::decode(body)
                    .map(NodeCall::Checkpoint)
                    .map_err(|flaw| format!("invalid message of a checkpoint: {flaw:?}"))
            }
            Channel::Data => Envelope::decode(bytes)
                .map(NodeCall::Leader)
                .map_err(|error| error.to_string()),
        }
    }
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("it is data")
}
