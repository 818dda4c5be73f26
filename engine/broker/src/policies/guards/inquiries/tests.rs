use std::sync::Arc;

use highwater_base::record_batch::ATTRIBUTE_TRANSACTIONAL;
use highwater_base::transaction::{ProducerEpoch, Protocol};
use highwater_base::{BatchHeader, CoreId, NodeId, TopicId};
use highwater_port::MemoryHost;
use highwater_transactions::{Action, Request};

use super::*;
use crate::parts::host::Input;
use crate::policies::calls::Caller;
use crate::policies::guards::{Access, restored_ends};
use crate::shard::Shard;
use crate::testing::{TestNode, batch};

const PRODUCER: ProducerEpoch = ProducerEpoch::new(7, 0);

/// A standalone node with one V1 producer.
fn guards_of(shard: &mut Shard) -> (&Core, &mut Guards) {
    (&shard.core, &mut shard.policies.guards)
}

struct Scene {
    node: TestNode,
    log: LogId,
    topic: TopicId,
}

impl Scene {
    fn new() -> Scene {
        let mut node = TestNode::new(1, &[("orders", 1), (STATE_TOPIC, 3)]);
        let (_, log) = node.log_of("orders", 0);
        let now = node.now;
        let shard = node.shard(0);
        let topic = shard.core.topic_id_of("orders").expect("it exists");
        let ids = vec![Ok(highwater_meta::change::Changed::ProducerIds {
            first: PRODUCER.id,
            count: 100,
        })];
        shard
            .coordinators
            .transactions
            .step(now, Input::Changed(&ids));
        let mut scene = Scene { node, log, topic };
        scene.request(Action::Init {
            timeout_ms: 900_000,
            resumes: None,
        });
        scene
    }

    fn request(&mut self, action: Action) {
        let MemoryHost { service, out, .. } = &mut self.node.cores[0].host;
        let caller = Caller {
            node: NodeId(9),
            core: CoreId(0),
            ticket: 0,
        };
        let request = Request::new("billing", action);
        let mut cx = service.split(self.node.now, out).1;
        let (all, mut cx) = cx.hosts();
        all.transactions
            .serve_call(&mut cx, caller, request, |_, _, _| ());
        self.node.settle();
    }

    fn begin(&mut self) {
        let partitions = [((Arc::from("orders"), self.topic), [0].into())].into();
        self.request(Action::Add {
            producer: PRODUCER,
            partitions,
            metadata_end: 0,
        });
    }

    fn end(&mut self, outcome: Outcome) {
        self.request(Action::End {
            producer: PRODUCER,
            outcome,
            protocol: Protocol::V1,
        });
    }

    /// The leader inherits a record without a marker.
    fn inherit_record(&mut self, producer: ProducerEpoch) {
        let mut bytes = batch(10);
        let header = BatchHeader {
            attributes: ATTRIBUTE_TRANSACTIONAL,
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            base_sequence: 0,
            ..BatchHeader::parse(&bytes).expect("it is a batch")
        };
        let _sealed = header.seal(&mut bytes);
        self.node.append("orders", 0, &bytes);
        let now = self.node.now;
        let (core, guards) = guards_of(self.node.shard(0));
        inherit(core, guards, now, self.log);
    }

    /// The topic is restored without the marker of a transaction.
    fn restored_after(outcome: Outcome) -> Scene {
        let mut scene = Scene::new();
        scene.begin();
        scene.end(outcome);
        scene.inherit_record(PRODUCER);
        scene.recover(&[scene.topic]);
        scene
    }

    /// The part of a startup that concerns restored topics.
    fn recover(&mut self, restored: &[TopicId]) {
        let test = &mut self.node.cores[0];
        let (core, guards) = guards_of(&mut test.host.service);
        restored_ends::recover(core, guards, &mut test.disk, restored).expect("the disk works");
        inherit(core, guards, self.node.now, self.log);
    }

    /// The outcome of the record after so much time; `None` while it is open.
    fn outcome_after_ms(&mut self, ms: u64) -> Option<Outcome> {
        (0..ms / 100).for_each(|_| self.node.pass_ms(100));
        let store = self.node.shard(0).store();
        let outcome = if store.aborted_count(self.log) == 0 {
            Outcome::Commit
        } else {
            Outcome::Abort
        };
        (store.stable_end(self.log) == store.log_end(self.log)).then_some(outcome)
    }
}

#[test]
fn a_restored_transaction_gets_its_own_outcome() {
    for outcome in [Outcome::Abort, Outcome::Commit] {
        assert_eq!(
            Scene::restored_after(outcome).outcome_after_ms(100),
            Some(outcome)
        );
    }
}

#[test]
fn a_later_commit_does_not_expose_a_restored_record() {
    let mut scene = Scene::restored_after(Outcome::Abort);
    scene.begin();
    scene.end(Outcome::Commit);
    assert_eq!(scene.outcome_after_ms(500), Some(Outcome::Abort));
    assert_eq!(
        scene
            .node
            .shard(0)
            .coordinators
            .transactions
            .figures()
            .committed,
        1
    );
}

#[test]
fn no_batch_joins_a_suspect_transaction() {
    let mut scene = Scene::restored_after(Outcome::Abort);
    let (core, guards) = guards_of(scene.node.shard(0));
    assert_eq!(guards.access(core, scene.log, PRODUCER), Access::Unverified);
    assert!(
        guards
            .conclude_verification(core, scene.log, PRODUCER, Ok(Default::default()))
            .is_err()
    );
}

#[test]
fn a_transaction_that_no_coordinator_has_open_is_aborted() {
    for producer in [PRODUCER, ProducerEpoch::new(4711, 3)] {
        let mut scene = Scene::new();
        scene.inherit_record(producer);
        assert_eq!(
            scene.outcome_after_ms(3 * INTERVAL_MS),
            Some(Outcome::Abort)
        );
        let inquiries = &scene.node.shard(0).policies.guards.inquiries;
        assert_eq!((inquiries.deadline_ns(), inquiries.calls), (None, 0));
    }
}

#[test]
fn a_long_transaction_commits_after_its_coordinator_was_unavailable() {
    let mut scene = Scene::new();
    scene.begin();
    scene.inherit_record(PRODUCER);
    let own = highwater_base::partitioning::partition_of_key("billing", 3);
    scene
        .node
        .shard(0)
        .coordinators
        .transactions
        .step(Now::default(), Input::Offline(own));
    assert_eq!(scene.outcome_after_ms(4 * INTERVAL_MS), None);
    scene.node.restart();
    assert_eq!(scene.outcome_after_ms(4 * INTERVAL_MS), None);
    scene.end(Outcome::Commit);
    assert_eq!(scene.outcome_after_ms(100), Some(Outcome::Commit));
}

#[test]
fn a_restored_transaction_stays_suspect_through_crashes() {
    let mut scene = Scene::restored_after(Outcome::Abort);
    for _ in 0..2 {
        scene.node.restart();
        scene.recover(&[]);
    }
    scene.begin();
    scene.end(Outcome::Commit);
    assert_eq!(scene.outcome_after_ms(500), Some(Outcome::Abort));
}

#[test]
fn a_transaction_that_began_after_the_restore_is_not_suspect_after_a_crash() {
    let mut scene = Scene::restored_after(Outcome::Abort);
    assert_eq!(scene.outcome_after_ms(100), Some(Outcome::Abort));
    let later = ProducerEpoch::new(8, 0);
    scene.inherit_record(later);
    scene.node.restart();
    scene.recover(&[]);
    let (core, guards) = guards_of(scene.node.shard(0));
    assert!(!is_suspect(core, guards, scene.log, later.id));
}
