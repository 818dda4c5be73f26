//! The connections of a client, one to each broker, opened on first use. Every response is checked here for
//! its latency and, if it has records, for their checksums.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use highwater_base::prng::Prng;
use highwater_base::record_batch::BatchHeaderError;
use highwater_base::{BatchHeader, ErrorCode, Now};
use highwater_client::calls::{AnswerError, Call};
use highwater_client::connection::{Connection, RequestHead, Response};
use highwater_client::driver::Runtime;
use highwater_client::{ClientError, MetadataCache};
use highwater_sim_machines::network::Network;
use highwater_wire::ApiKey;
use highwater_wire::fetch::FetchResponse;

use crate::lan::{Half, Lan};
use crate::node::machine_of;
use crate::scene::Scene;
use crate::shape::pick;

const MS: u64 = 1_000_000;
/// While no fault is going on, a response comes within this time. JoinGroup and SyncGroup wait for the
/// other members, and later requests of their connection wait as well.
const RESPONSE_MS_MAX: u64 = 250;
/// A fetch may wait for records this much longer: the default of consumers.
const FETCH_WAIT_MS: u64 = 500;
/// A connection is closed when its oldest request has waited this long.
const TIMEOUT_MS: u64 = 4_000;
/// Roles stop sending at so many requests in flight on one connection.
const IN_FLIGHT_MAX: usize = 64;

/// The result of a request.
pub enum Outcome {
    Response(Response),
    Lost(u64),
}

struct Sent {
    tag: u64,
    api: ApiKey,
    at_ns: u64,
}

type Dial = Pin<Box<dyn Future<Output = io::Result<(Half, Half)>>>>;

enum Socket {
    Dialling(Dial),
    Open(Half),
}

struct Link {
    socket: Socket,
    connection: Connection,
    sent: VecDeque<Sent>,
    /// When the last response arrived that waits for other clients.
    joined_at_ns: u64,
}

/// See the module.
pub struct Line {
    nodes: usize,
    links: BTreeMap<i32, Link>,
    /// Requests of closed connections, of which the role has not been told.
    lost: VecDeque<u64>,
    /// What the client knows of topics.
    pub topics: MetadataCache,
    /// Topics whose metadata are to be refreshed.
    pub wanted: Vec<String>,
    /// For everything that this client decides by chance.
    pub prng: Prng,
    next_tag: u64,
}

impl Line {
    /// A line without connections to so many nodes.
    pub fn new(nodes: usize, prng: Prng) -> Line {
        Line {
            nodes,
            links: BTreeMap::new(),
            lost: VecDeque::new(),
            topics: MetadataCache::default(),
            wanted: Vec::new(),
            prng,
            next_tag: 0,
        }
    }

    fn in_flight(&self, broker: i32) -> usize {
        self.links.get(&broker).map_or(0, |link| link.sent.len())
    }

    /// Whether another request may be sent to a broker.
    pub fn has_room(&self, broker: i32) -> bool {
        self.in_flight(broker) < IN_FLIGHT_MAX
    }

    /// One of the brokers with the fewest requests in flight.
    pub fn any_broker(&mut self) -> i32 {
        let brokers = 1..=self.nodes as i32;
        let fewest = brokers.clone().map(|it| self.in_flight(it)).min();
        let idle = brokers.filter(|it| Some(self.in_flight(*it)) == fewest);
        let idle: Vec<i32> = idle.collect();
        pick(&mut self.prng, &idle)
    }

    /// Sends a request and returns the tag of its response. Tags ascend by one.
    pub fn send(&mut self, now: Now, broker: i32, api: ApiKey, version: i16, body: &[u8]) -> u64 {
        self.next_tag += 1;
        let (tag, at_ns) = (self.next_tag, now.monotonic_ns);
        let link = self.links.entry(broker).or_insert_with(|| Link {
            socket: Socket::Dialling(Box::pin(Lan::connect(Network::address(machine_of(broker))))),
            connection: Connection::new("sim"),
            sent: VecDeque::new(),
            joined_at_ns: 0,
        });
        let sent = link
            .connection
            .send(RequestHead::new(api, version), tag, |out| {
                out.extend_from_slice(body);
                Ok::<(), ()>(())
            });
        sent.expect("the body is there");
        link.sent.push_back(Sent { tag, api, at_ns });
        tag
    }

    /// Sends a call in the newest version and returns the tag of its response.
    pub fn call<C: Call>(&mut self, now: Now, broker: i32, call: &C) -> u64 {
        let version = C::API.version_max().min(C::VERSION_MAX);
        let mut body = Vec::new();
        call.encode(version, &mut body).expect("it fits");
        self.send(now, broker, C::API, version, &body)
    }

    /// Closes the connection to a broker. Its requests are reported as lost.
    pub fn close(&mut self, broker: i32) {
        let sent = self
            .links
            .remove(&broker)
            .into_iter()
            .flat_map(|it| it.sent);
        self.lost.extend(sent.map(|it| it.tag));
    }

    /// Closes all connections.
    pub fn close_all(&mut self) {
        (1..=self.nodes as i32).for_each(|broker| self.close(broker));
    }

    /// Closes connections that have timed out.
    ///
    /// # Panics
    /// When no fault explains the timeout.
    pub(super) fn close_overdue(&mut self, scene: &Scene) {
        for broker in 1..=self.nodes as i32 {
            if let Some(link) = self.links.get(&broker)
                && let Some(oldest) = link.sent.front()
                && scene.now.reached(oldest.at_ns + TIMEOUT_MS * MS)
            {
                link.check_latency(scene, oldest);
                self.close(broker);
            }
        }
    }

    /// Sends what is queued, and returns the next result of a request.
    pub(super) fn poll(
        &mut self,
        scene: &Scene,
        client: usize,
        context: &mut Context<'_>,
    ) -> Option<Outcome> {
        for broker in 1..=self.nodes as i32 {
            if !self.lost.is_empty() {
                break;
            }
            match self
                .links
                .get_mut(&broker)
                .map(|it| it.poll(scene, context))
            {
                Some(Poll::Ready(Some((api, response)))) => {
                    let bytes = response.body.len();
                    scene.note(|| {
                        format!("client {client}: {api:?} of node {broker}, {bytes} bytes")
                    });
                    return Some(Outcome::Response(response));
                }
                Some(Poll::Ready(None)) => self.close(broker),
                Some(Poll::Pending) | None => {}
            }
        }
        self.lost.pop_front().map(Outcome::Lost)
    }
}

impl Link {
    /// The next response; `None` when the connection has ended.
    fn poll(
        &mut self,
        scene: &Scene,
        context: &mut Context<'_>,
    ) -> Poll<Option<(ApiKey, Response)>> {
        if let Socket::Dialling(dial) = &mut self.socket {
            match std::task::ready!(dial.as_mut().poll(context)) {
                Ok((half, _)) => self.socket = Socket::Open(half),
                Err(_) => return Poll::Ready(None),
            }
        }
        let Socket::Open(half) = &self.socket else {
            unreachable!("the dial has succeeded");
        };
        if self.connection.has_output() {
            let mut bytes = Vec::new();
            self.connection.take_output(&mut bytes);
            half.send(bytes);
        }
        let response = loop {
            if let Some(response) = self.connection.poll_response().expect("responses decode") {
                break response;
            }
            match std::task::ready!(half.poll_bytes(context)) {
                Some(bytes) => self.connection.handle_bytes(&bytes),
                None => return Poll::Ready(None),
            }
        };
        let sent = self.sent.pop_front().expect("a response has a request");
        self.check_latency(scene, &sent);
        match sent.api {
            ApiKey::JoinGroup | ApiKey::SyncGroup => self.joined_at_ns = scene.now.monotonic_ns,
            ApiKey::Fetch => check_batches(&response),
            _ => {}
        }
        Poll::Ready(Some((sent.api, response)))
    }

    fn check_latency(&self, scene: &Scene, sent: &Sent) {
        let limit_ms = match sent.api {
            ApiKey::JoinGroup | ApiKey::SyncGroup => return,
            ApiKey::Fetch => RESPONSE_MS_MAX + FETCH_WAIT_MS,
            _ => RESPONSE_MS_MAX,
        };
        let waited_ms = (scene.now.monotonic_ns - sent.at_ns.max(self.joined_at_ns)) / MS;
        assert!(
            waited_ms <= limit_ms || sent.at_ns < scene.calm_from_ns,
            "{:?} has waited for {waited_ms} ms while nothing was wrong",
            sent.api
        );
    }
}

/// Not every client verifies checksums, so a broker must never send a batch that fails its own.
fn check_batches(response: &Response) {
    let parsed = FetchResponse::parse(response.version, &response.body);
    for topic in parsed.expect("the response decodes").responses.iter() {
        for partition in topic.partitions.iter() {
            let (mut rest, index) = (
                partition.records.unwrap_or_default(),
                partition.partition_index,
            );
            loop {
                let header = match BatchHeader::parse(rest) {
                    Ok(header) if header.total_bytes() <= rest.len() => header,
                    Ok(_) | Err(BatchHeaderError::Truncated { .. }) => break,
                    Err(error) => panic!("wrong bytes of partition {index} are served: {error}"),
                };
                if let Err(error) = header.verify_crc(rest) {
                    panic!("wrong bytes of partition {index} are served: {error}");
                }
                rest = &rest[header.total_bytes()..];
            }
        }
    }
}

/// The error of a request that gets no response.
pub fn connection_lost() -> ClientError {
    ClientError::Disconnected {
        address: "broker".to_owned(),
        reason: "the connection broke".to_owned(),
    }
}

/// The decoded response, or the broker's error.
///
/// # Panics
/// When the response does not decode.
pub fn may_pass<T>(answer: Result<T, AnswerError>) -> Result<T, ClientError> {
    match answer {
        Ok(answer) => Ok(answer),
        Err(AnswerError::Refused(error @ ClientError::Broker { .. })) => Err(error),
        Err(error) => panic!("a response makes no sense: {error}"),
    }
}

/// Whether an error says that a commit has definitely had no effect.
pub fn is_fence(error: &ClientError) -> bool {
    let fences = [
        ErrorCode::IllegalGeneration,
        ErrorCode::UnknownMemberId,
        ErrorCode::FencedInstanceId,
        ErrorCode::RebalanceInProgress,
    ];
    error.code().is_some_and(|code| fences.contains(&code))
}
