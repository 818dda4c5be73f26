//! The checkpointer, with cores whose responses the test controls.

use std::collections::{BTreeMap, VecDeque};

use highwater_base::prng::Prng;
use highwater_base::{CoreId, NodeId, Now};
use highwater_tiering::TierError;
use highwater_tiering::checkpoint::{Checkpoint, PartitionCut};
use highwater_tiering::checkpointer::messages::{
    Envelope, Key, Led, PAGE_PARTITIONS, Place, Progress, Request, Response, Sample, Ticket, Upload,
};
use highwater_tiering::checkpointer::{
    Checkpointer, Input, Kind, Output, Survey, Surveyed, Timing, Void,
};
use highwater_tiering::host::Config;

/// Even three partitions take two slices.
const SLICE_PARTITIONS: usize = 2;
const TERM: u32 = 7;
const INTERVAL_MS: u64 = 600_000;
const TRANSACTION_MS_MAX: u64 = 3 * INTERVAL_MS;
/// Each is led by the node with the number of its topic.
const COORDINATOR: Key = key(1, 0);
const OFFSETS: Key = key(2, 0);
const ORDERS: Key = key(3, 0);

const fn key(topic: u8, partition: u32) -> Key {
    Key {
        topic: [topic; 16],
        partition,
    }
}

fn surveyed(key: Key, kind: Kind) -> Surveyed {
    let (node, core) = (NodeId(key.topic[0].into()), CoreId(0));
    Surveyed {
        key,
        kind,
        leader: Some(Place { node, core }),
        epoch: 1,
    }
}

struct Cluster {
    checkpointer: Checkpointer,
    now: Now,
    survey: Survey,
    /// Changes the metadata after each survey.
    meanwhile: fn(&mut Survey),
    /// The end of every log.
    end: i64,
    silent: Option<NodeId>,
    term_of_others: u32,
    has_held: bool,
    unmarked: Vec<Key>,
    /// Other partitions are uploaded at once.
    progress: BTreeMap<Key, Progress>,
    is_bucket_down: bool,
    messages: Vec<(Ticket, Request, Response)>,
    published: Vec<Checkpoint>,
    voids: Vec<Void>,
    left_out: Vec<Key>,
}

fn checkpointer(now: Now) -> Checkpointer {
    Checkpointer::new(
        now,
        TERM,
        Timing::of(&Config::new(1 << 26, 1 << 20, INTERVAL_MS, 0)),
    )
}

impl Cluster {
    fn new() -> Cluster {
        Cluster {
            checkpointer: checkpointer(Now::default()),
            now: Now::default(),
            survey: Survey {
                topics: [
                    (COORDINATOR.topic, None),
                    (OFFSETS.topic, Some(0)),
                    (ORDERS.topic, Some(1)),
                ]
                .into(),
                partitions: vec![
                    surveyed(COORDINATOR, Kind::Coordinator),
                    surveyed(OFFSETS, Kind::Offsets),
                    surveyed(ORDERS, Kind::Records),
                ],
                voters: [1, 2, 3].map(NodeId).into(),
                transaction_ms_max: TRANSACTION_MS_MAX,
                ..Survey::default()
            },
            meanwhile: |_| {},
            end: 10,
            silent: None,
            term_of_others: TERM,
            has_held: true,
            unmarked: Vec::new(),
            progress: BTreeMap::new(),
            is_bucket_down: false,
            messages: Vec::new(),
            published: Vec::new(),
            voids: Vec::new(),
            left_out: Vec::new(),
        }
    }

    fn respond(&self, node: NodeId, request: &Request) -> Response {
        let sample = |_: &Led| {
            let cut = PartitionCut {
                end: self.end,
                ..PartitionCut::default()
            };
            Some(Sample {
                start: 0,
                cut,
                is_uploaded: false,
            })
        };
        let uploaded = Progress::Uploaded { lineage: Some(4) };
        let progress = |upload: &Upload| *self.progress.get(&upload.led.key).unwrap_or(&uploaded);
        match request {
            Request::Hold { .. } => Response::Held {
                unmarked: self.unmarked.clone(),
            },
            Request::Sample(page) => Response::Sampled(page.iter().map(sample).collect()),
            Request::Release(page) => Response::Released(vec![self.has_held; page.len()]),
            Request::Term if node == NodeId(1) => Response::Term(TERM),
            Request::Term => Response::Term(self.term_of_others),
            Request::Upload(page) => Response::Uploading(page.iter().map(progress).collect()),
        }
    }

    fn perform(&mut self, output: Output, inputs: &mut VecDeque<Input>) {
        match output {
            Output::Slice => inputs.extend([Input::Tick, Input::Slice(SLICE_PARTITIONS)]),
            Output::Survey => {
                inputs.push_back(Input::Surveyed(self.survey.clone()));
                (self.meanwhile)(&mut self.survey);
            }
            Output::Send(place, ..) if Some(place.node) == self.silent => {}
            Output::Send(place, ticket, request) => {
                let response = self.respond(place.node, &request);
                // Each response arrives twice.
                inputs.extend([(); 2].map(|()| Input::Response(ticket, response.clone())));
                self.messages.push((ticket, request, response));
            }
            Output::Load | Output::Publish { .. } if self.is_bucket_down => {
                inputs.push_back(Input::Stored(Err(TierError::Unavailable("down".into()))));
            }
            Output::Load => inputs.push_back(Input::Stored(Ok(self.published.last().cloned()))),
            Output::Publish { checkpoint, .. } => {
                self.published.push((*checkpoint).clone());
                inputs.push_back(Input::Stored(Ok(None)));
            }
            Output::LeftOut(keys) => self.left_out = keys,
            Output::Void { why, .. } => self.voids.push(why),
        }
    }

    fn pass_ms(&mut self, ms: u64) {
        let at = |monotonic_ns| Now {
            monotonic_ns,
            wall_ms: monotonic_ns as i64 / 1_000_000,
        };
        let end_ns = self.now.plus_ms(ms);
        while let Some(due_ns) = self.checkpointer.deadline_ns().filter(|ns| *ns <= end_ns) {
            self.now = at(due_ns);
            let mut inputs = VecDeque::from([Input::Tick]);
            while let Some(input) = inputs.pop_front() {
                let mut outputs = Vec::new();
                self.checkpointer.step(self.now, input, &mut outputs);
                outputs
                    .into_iter()
                    .for_each(|output| self.perform(output, &mut inputs));
            }
        }
        self.now = at(end_ns);
    }

    fn requests(&self) -> impl Iterator<Item = &Request> {
        self.messages.iter().map(|(_, request, _)| request)
    }

    fn published_end(&self, key: Key) -> Option<i64> {
        let topic = &self.published.last().expect("one is published").topics[&key.topic];
        topic.partitions[key.partition as usize]
            .as_ref()
            .map(|cut| cut.end)
    }

    #[track_caller]
    fn assert_void(mut self, why: Void) {
        self.pass_ms(INTERVAL_MS / 2);
        assert_eq!((self.voids.first(), self.published.len()), (Some(&why), 0));
    }
}

#[test]
fn offsets_are_sampled_before_records_and_both_within_the_hold() {
    let mut cluster = Cluster::new();
    cluster.pass_ms(1);
    let mut steps = Vec::from_iter(cluster.requests().map(|request| match request {
        Request::Hold { .. } => "hold",
        Request::Sample(page) if page[0].key == OFFSETS => "offsets",
        Request::Sample(_) => "records",
        Request::Release(_) => "release",
        Request::Term => "term",
        Request::Upload(_) => "upload",
    }));
    steps.dedup();
    assert_eq!(
        steps,
        ["hold", "offsets", "records", "release", "term", "upload"]
    );
    assert_eq!(cluster.published_end(ORDERS), Some(10));
}

#[test]
fn an_idle_cluster_writes_nothing_and_its_checkpoint_stays_young() {
    let mut cluster = Cluster::new();
    cluster.pass_ms(5 * INTERVAL_MS);
    cluster.checkpointer = checkpointer(cluster.now);
    assert_eq!(cluster.checkpointer.status(cluster.now).age_ms, None);
    cluster.pass_ms(5 * INTERVAL_MS + 30);
    assert_eq!(cluster.published.len(), 1);
    assert_eq!(cluster.checkpointer.status(cluster.now).age_ms, Some(30));

    cluster.end = 11;
    cluster.pass_ms(INTERVAL_MS);
    assert_eq!(cluster.published_end(ORDERS), Some(11));
}

#[test]
fn a_hold_that_has_ended_early_voids_the_round() {
    Cluster {
        has_held: false,
        ..Cluster::new()
    }
    .assert_void(Void::Unavailable(COORDINATOR));
}

#[test]
fn a_missing_commit_marker_voids_the_round() {
    Cluster {
        unmarked: vec![ORDERS],
        ..Cluster::new()
    }
    .assert_void(Void::Unavailable(ORDERS));
}

#[test]
fn a_replaced_leader_or_controller_voids_the_round() {
    Cluster {
        meanwhile: |survey| survey.partitions[2].epoch += 1,
        ..Cluster::new()
    }
    .assert_void(Void::Unavailable(ORDERS));
    Cluster {
        term_of_others: TERM + 1,
        ..Cluster::new()
    }
    .assert_void(Void::Unconfirmed);
}

#[test]
fn a_new_partition_voids_the_round() {
    let meanwhile = |survey: &mut Survey| {
        let partition = survey.partitions.len() as u32 - 2;
        survey
            .partitions
            .push(surveyed(key(3, partition), Kind::Records));
    };
    Cluster {
        meanwhile,
        ..Cluster::new()
    }
    .assert_void(Void::TopicsChanged);
}

#[test]
fn other_partitions_of_the_same_count_void_the_round() {
    Cluster {
        meanwhile: |survey| survey.partitions[2].key.partition += 1,
        ..Cluster::new()
    }
    .assert_void(Void::TopicsChanged);
}

#[test]
fn a_new_local_topic_is_listed_and_does_not_void_the_round() {
    let mut cluster = Cluster {
        meanwhile: |survey| survey.topics.extend([([8; 16], None)]),
        ..Cluster::new()
    };
    cluster.pass_ms(1);
    assert_eq!(cluster.voids.first(), None);
    assert_eq!(cluster.published[0].topics[&[8; 16]].number, None);
}

#[test]
fn a_topic_with_another_directory_voids_the_round() {
    let mut cluster = Cluster {
        meanwhile: |survey| survey.topics.extend([(ORDERS.topic, Some(99))]),
        ..Cluster::new()
    };
    cluster.pass_ms(1);
    assert_eq!(cluster.voids.first(), Some(&Void::TopicsChanged));
}

#[test]
fn a_change_of_only_the_topics_is_published() {
    let mut cluster = Cluster::new();
    cluster.pass_ms(1);
    cluster.survey.topics.insert([8; 16], None);
    cluster.pass_ms(INTERVAL_MS);
    assert_eq!(cluster.published.len(), 2, "a topic was created");

    cluster.survey.topics.remove(&[8; 16]);
    cluster.survey.topics.insert([9; 16], None);
    cluster.pass_ms(INTERVAL_MS);
    assert_eq!(cluster.published.len(), 3, "the last topic was replaced");
}

#[test]
fn a_sample_that_is_lost_before_its_upload_voids_the_round() {
    Cluster {
        progress: [(OFFSETS, Progress::Lost)].into(),
        ..Cluster::new()
    }
    .assert_void(Void::NotUploaded(OFFSETS));
}

#[test]
fn an_unavailable_partition_is_left_out_after_an_interval_and_until_it_returns() {
    for (node, absent) in [(1, COORDINATOR), (2, OFFSETS), (3, ORDERS)] {
        let mut cluster = Cluster {
            silent: Some(NodeId(node)),
            ..Cluster::new()
        };
        cluster.pass_ms(INTERVAL_MS);
        assert_eq!(cluster.published, []);
        cluster.pass_ms(INTERVAL_MS / 5);
        assert_eq!(cluster.left_out, [absent]);
        assert_eq!(cluster.published[0].left_out_count(), 1);

        cluster.end = 11;
        cluster.pass_ms(INTERVAL_MS);
        assert_eq!(cluster.published.len(), 2, "it is not waited for again");

        cluster.silent = None;
        cluster.pass_ms(INTERVAL_MS);
        assert_eq!(cluster.published[2].left_out_count(), 0);
    }
}

#[test]
fn a_checkpoint_waits_for_the_uploads_and_flushes_each_partition_once() {
    let mut cluster = Cluster {
        progress: [(ORDERS, Progress::Pending)].into(),
        ..Cluster::new()
    };
    cluster.pass_ms(INTERVAL_MS / 2);
    assert_eq!(cluster.published, []);

    cluster.progress.clear();
    cluster.pass_ms(2000);
    assert_eq!(cluster.published_end(ORDERS), Some(10));
    let is_flush =
        |request: &&Request| matches!(request, Request::Upload(page) if !page[0].is_flushed);
    assert_eq!(
        cluster.requests().filter(is_flush).count(),
        [OFFSETS, ORDERS].len()
    );
}

#[test]
fn a_stalled_upload_is_left_out_and_an_open_transaction_only_after_its_timeout() {
    for (progress, wait_ms) in [
        (Progress::Pending, INTERVAL_MS),
        (Progress::Undecided, TRANSACTION_MS_MAX),
    ] {
        let mut cluster = Cluster {
            progress: [(ORDERS, progress)].into(),
            ..Cluster::new()
        };
        cluster.pass_ms(wait_ms - 1);
        assert_eq!(cluster.published, []);
        cluster.pass_ms(INTERVAL_MS);
        assert_eq!(
            [OFFSETS, ORDERS].map(|key| cluster.published_end(key)),
            [Some(10), None]
        );
    }
}

#[test]
fn an_outage_of_the_bucket_leaves_nothing_out() {
    let mut cluster = Cluster::new();
    cluster.pass_ms(1);
    cluster.end = 11;
    cluster.is_bucket_down = true;
    cluster.progress.insert(ORDERS, Progress::Pending);
    cluster.pass_ms(5 * INTERVAL_MS - 1000);
    assert!(cluster.checkpointer.status(cluster.now).is_overdue);

    cluster.is_bucket_down = false;
    cluster.pass_ms(INTERVAL_MS / 4);
    cluster.progress.clear();
    cluster.pass_ms(5000);
    assert_eq!(
        (cluster.published.len(), cluster.published_end(ORDERS)),
        (2, Some(11))
    );
    assert!(!cluster.checkpointer.status(cluster.now).is_overdue);
}

#[test]
fn ten_thousand_partitions_are_sampled_in_pages() {
    let mut cluster = Cluster::new();
    let more = (1..10_000).map(|partition| surveyed(key(3, partition), Kind::Records));
    cluster.survey.partitions.extend(more);
    cluster.pass_ms(1);

    assert_eq!(cluster.published[0].left_out_count(), 0);
    assert_eq!(cluster.published_end(key(3, 9_999)), Some(10));
    let is_large =
        |it: &Request| matches!(it, Request::Sample(page) if page.len() > PAGE_PARTITIONS);
    assert!(!cluster.requests().any(is_large));
}

#[test]
fn messages_survive_their_encoding_and_changed_ones_are_rejected_or_valid() {
    let mut cluster = Cluster::new();
    cluster.pass_ms(1);
    let mut prng = Prng::new(1);
    for (ticket, request, response) in cluster.messages {
        for envelope in [
            Envelope::Request {
                core: 3,
                ticket,
                request,
            },
            Envelope::Response { ticket, response },
        ] {
            let bytes = envelope.encode(&[]);
            assert_eq!(Envelope::decode(&bytes), Ok(envelope));
            assert!((0..bytes.len()).all(|len| Envelope::decode(&bytes[..len]).is_err()));

            for _ in 0..200 {
                let mut changed = bytes.clone();
                changed[prng.below(bytes.len() as u64) as usize] = prng.next_u64() as u8;
                if let Ok(other) = Envelope::decode(&changed) {
                    assert_eq!(Envelope::decode(&other.encode(&[])), Ok(other));
                }
            }
        }
    }
}

#[test]
fn no_peer_can_ask_for_a_long_hold() {
    let mut cluster = Cluster::new();
    cluster.pass_ms(1);
    let request = Request::Hold {
        drain_ms: 1,
        limit_ms: u64::MAX,
    };
    let envelope = Envelope::Request {
        core: 0,
        ticket: cluster.messages[0].0,
        request,
    };
    assert!(Envelope::decode(&envelope.encode(&[])).is_err());
}
