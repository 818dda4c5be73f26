//! The datagrams with which a node on an empty disk, an *applicant*, finds or founds its cluster.
//!
//! Each is the byte 2, which distinguishes it from SWIM, the CRC32C of the rest in little endian, and a
//! [`Message`] encoded by `postcard`.

use std::net::SocketAddr;

use highwater_base::NodeId;
use highwater_base::crc::crc32c;
use serde::{Deserialize, Serialize};

const LAYOUT: u8 = 2;
/// A host name, a colon and a port.
const ADDRESS_BYTES_MAX: usize = 259;
/// Of a cluster's name or a reason.
const TEXT_BYTES_MAX: usize = 800;
/// The most voters in an [`Admission`]. With the longest names they fill a datagram.
pub const VOTERS_MAX: usize = 3;

/// A node without data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applicant {
    /// The id that its disk is going to have. It is durable, and is lost with the disk.
    pub disk: [u8; 16],
    /// `HOST:PORT`.
    pub address: String,
    /// Its `node_id`, if that is configured.
    pub node: Option<i32>,
}

/// A metadata voter that a directory was formatted with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    pub node_id: i32,
    /// Where it listens for other nodes.
    pub address: String,
    /// Of a founder that discovery has chosen: no other disk is admitted as that founder.
    pub disk: Option<[u8; 16]>,
}

/// What an applicant formats its directory with. It is a founder if it is among the voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    pub cluster: [u8; 16],
    pub node: i32,
    pub voters: Vec<Voter>,
}

/// A member's response to an applicant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    Admit(Admission),
    /// The controller decides, and is there.
    Ask(SocketAddr),
    /// Not yet, for this reason.
    Wait(String),
}

/// A response repeats the `round` of its probe, which shows that it is recent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// `cluster` is the applicant's `cluster_id`, if that is configured.
    Probe {
        round: u64,
        applicant: Applicant,
        cluster: Option<[u8; 16]>,
    },
    /// The response of an applicant that has met no member. `seeds` is a checksum of its list.
    Empty {
        round: u64,
        applicant: Applicant,
        seeds: u32,
    },
    Member {
        round: u64,
        verdict: Verdict,
    },
    /// A member that misses another one tells the seeds that it exists, and where.
    Beacon {
        cluster: [u8; 16],
        node: i32,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub cluster_name: String,
    pub body: Body,
}

fn is_node(id: i32) -> bool {
    (0..NodeId::LIMIT).contains(&id)
}

fn is_address(text: &str) -> bool {
    let has_port = text
        .rsplit_once(':')
        .is_some_and(|it| it.1.parse::<u16>().is_ok());
    has_port
        && text.len() <= ADDRESS_BYTES_MAX
        && text
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"-._:[]%".contains(&it))
}

fn is_text(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control)
}

impl Admission {
    /// Whether a node can start with it.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_unique = |id| self.voters.iter().filter(|it| it.node_id == id).count() == 1;
        is_node(self.node)
            && (1..=VOTERS_MAX).contains(&self.voters.len())
            && self
                .voters
                .iter()
                .all(|it| is_node(it.node_id) && is_unique(it.node_id) && is_address(&it.address))
    }
}

impl Message {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let body = postcard::to_vec(self).expect("a message is data");
        [&[LAYOUT][..], &crc32c(&body).to_le_bytes(), &body].concat()
    }

    /// `None` for a datagram of SWIM, and for one that no node sends.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Message> {
        let (crc, body) = bytes.strip_prefix(&[LAYOUT])?.split_first_chunk()?;
        let message: Message = postcard::from_bytes(body).ok()?;
        let is_valid = match &message.body {
            Body::Probe { applicant, .. } | Body::Empty { applicant, .. } => {
                is_address(&applicant.address) && applicant.node.is_none_or(is_node)
            }
            Body::Member { verdict, .. } => match verdict {
                Verdict::Admit(admission) => admission.is_valid(),
                Verdict::Ask(_) => true,
                Verdict::Wait(why) => is_text(why),
            },
            Body::Beacon { node, .. } => is_node(*node),
        };
        (is_valid && is_text(&message.cluster_name) && u32::from_le_bytes(*crc) == crc32c(body))
            .then_some(message)
    }
}
