//! The smallest coordinator: it counts the requests for each key. Its row in the list is all that it needs.

use std::collections::BTreeMap;
use std::convert::Infallible;

use highwater_base::coordinator::{Output, Phase, Ticket, Writes};
use highwater_base::partitioning::partition_of_key;
use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::{ErrorCode, Now};
use highwater_meta::config::NodeConfig;
use highwater_meta::internal_topics::{InternalTopic, OFFSETS};
use highwater_port::{ConnectionId, Frame};
use highwater_wire::ApiKey;
use highwater_wire::records::{RecordBatchBuilder, RecordIterator};

use crate::base::client_state::Limits;
use crate::base::request::{Arrived, Request};
use crate::parts::host::requests::{ClientRequest, Responses, asks};
use crate::parts::host::{Coordinator, Host, HostContext, Input, Outputs};
use crate::testing::TestNode;

const PARTITIONS: u32 = 4;
const TALLIES: &InternalTopic = &InternalTopic {
    name: "tallies",
    key_type: 99,
    ..*OFFSETS
};

#[derive(Default)]
struct Partition {
    phase: Phase,
    counts: BTreeMap<Vec<u8>, i16>,
    writes: Writes<(Ticket, i16)>,
}

#[derive(Default)]
pub struct Tallies(BTreeMap<u32, Partition>);

asks! { Tallies;
    Count(key: String) = key, i16 { Ok(count) => count, Err(error) => -error.code() }
}

impl Tallies {
    fn partition(&mut self, index: u32) -> &mut Partition {
        self.0.entry(index).or_default()
    }
}

impl Partition {
    fn count(&mut self, key: &[u8]) -> i16 {
        let count = self.counts.entry(key.to_vec()).or_default();
        *count += 1;
        *count
    }
}

impl Coordinator for Tallies {
    type Request = String;
    type Response = Result<i16, ErrorCode>;
    type Notice = Infallible;
    type Order = Infallible;
    const TOPIC: &'static InternalTopic = TALLIES;

    fn create(_: &NodeConfig, _: &Limits, _: u64) -> Tallies {
        Tallies::default()
    }

    fn key_of(request: &String) -> &str {
        request
    }

    fn rejection(_: &String, error: ErrorCode) -> Self::Response {
        Err(error)
    }

    fn partition_to_confirm(&self, _: &String) -> Option<u32> {
        None
    }

    fn perform(_: &mut Host<Self>, _: &mut HostContext<'_>, _: Infallible) {}

    fn has_lost_records(&self, _: u32) -> bool {
        false
    }

    fn deadline_ns(&self) -> Option<u64> {
        None
    }

    fn step(&mut self, now: Now, input: Input<'_, Self>, out: &mut Outputs<Self>) {
        match input {
            Input::Request(ticket, key, _) => {
                let partition = partition_of_key(&key, PARTITIONS);
                let here = self.partition(partition);
                if let Err(error) = here.phase.check_active() {
                    return out.push(Output::Answer(ticket, Err(error)));
                }
                let count = here.count(key.as_bytes());
                let mut batch = RecordBatchBuilder::new();
                batch.append(now.wall_ms, Some(key.as_bytes()), None, &[]);
                out.push(Output::Append {
                    partition,
                    write: here.writes.push((ticket, count)),
                    batch: batch.finish(),
                });
            }
            Input::Committed(index, write, _) => {
                let done = self.partition(index).writes.pop_committed(write);
                out.extend(done.map(|(_, (ticket, count))| Output::Answer(ticket, Ok(count))));
            }
            Input::Failed(partition, ..) => out.push(Output::Reload { partition }),
            Input::Resign(index) => {
                for (_, (ticket, _)) in std::mem::take(self.partition(index)).writes.pending {
                    out.push(Output::Answer(ticket, Err(ErrorCode::NotCoordinator)));
                }
            }
            Input::Loading(index) => self.partition(index).phase = Phase::Loading,
            Input::Batch(index, header, batch) => {
                for record in RecordIterator::new(header, &batch[HEADER_BYTES..]).flatten() {
                    self.partition(index).count(record.key.unwrap_or_default());
                }
            }
            Input::Loaded(index, ..) => self.partition(index).phase = Phase::Active,
            _ => {}
        }
    }
}

/// Stands in for a handler. The request has the rights and the header of a Heartbeat.
fn send(node: &mut TestNode, keys: &str) -> ConnectionId {
    let (connection, now) = (node.connect(0), node.now);
    let host = &mut node.cores[0].host;
    let state = host.service.core.connections.get_mut(connection);
    let request = Request {
        connection,
        sequence: state.expect("it is open").open_slot(None, 0),
        api_key: ApiKey::Heartbeat,
        version: 0,
        correlation_id: 0,
    };
    let held = Frame::show(Vec::new(), |frame| {
        Arrived {
            request,
            frame,
            body_at: 0,
        }
        .hold()
    });
    let request = ClientRequest::new(held, |to, counts: &Responses<Count>| {
        to.bytes
            .extend(counts.iter().flat_map(|it| it.to_be_bytes()));
        Ok(())
    });
    let parts = keys.split(' ').map(|key| Count(key.to_owned()));
    host.service.split(now, &mut host.out).1.ask(request, parts);
    node.settle();
    connection
}

fn counts(node: &mut TestNode, client: ConnectionId) -> Vec<i16> {
    let bytes = node.answers(0, client, ApiKey::Heartbeat, 0).concat();
    Vec::from_iter(bytes.chunks(2).map(|it| i16::from_be_bytes([it[0], it[1]])))
}

#[test]
fn keys_of_all_cores_are_counted_and_loaded_after_a_restart() {
    let mut node = TestNode::new(2, &[(TALLIES.name, PARTITIONS)]);
    let client = send(&mut node, "a b c d a");
    assert_eq!(counts(&mut node, client), [1, 1, 1, 1, 2]);
    node.restart();
    node.settle();
    let client = send(&mut node, "a b e");
    assert_eq!(counts(&mut node, client), [3, 2, 1]);
}

#[test]
fn a_response_waits_for_the_disk_and_a_disconnect_drops_it() {
    let mut node = TestNode::new(2, &[(TALLIES.name, PARTITIONS)]);
    node.hold_disk(1);
    let client = send(&mut node, "a b c d");
    assert_eq!(counts(&mut node, client), [0; 0]);
    assert_eq!(node.shard(1).coordinators.tallies.requests_waiting(), 2);
    node.disconnect(0, client);
    node.settle();
    assert_eq!(node.shard(1).coordinators.tallies.requests_waiting(), 0);
}

#[test]
fn a_failed_write_is_undone_by_a_load() {
    let mut node = TestNode::new(1, &[(TALLIES.name, PARTITIONS)]);
    node.set_disk_full(0, true);
    let client = send(&mut node, "a");
    assert_eq!(
        counts(&mut node, client),
        [-ErrorCode::NotCoordinator.code()]
    );
    node.set_disk_full(0, false);
    node.pass_ms(5000);
    let client = send(&mut node, "a");
    assert_eq!(counts(&mut node, client), [1]);
}
