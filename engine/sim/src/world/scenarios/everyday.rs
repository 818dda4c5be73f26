//! The client library on ordinary days. No record is skipped, no partition has two readers, every deadline
//! holds, and reading goes on once a cause has passed.

mod member;
mod service;

use std::time::Duration;

use highwater_client::ClientError;
use highwater_client::calls::{
    AlterConfig, AlterConfigs, AlterQuotas, Call, CommittedOffset, ConfigOperation, ConfigResource,
    CreateAcls, CreatePartitions, CreateTopic, DeleteAcls, DeleteTopic, ElectPreferredLeaders,
    GENERATION_NONE, OffsetCommit, OffsetFetch, OffsetSpec, ReassignPartitions, Reassignment,
    Target,
};
use highwater_client::driver::any_runtime::TransactionalProducer;
use highwater_client::driver::{GroupProtocol, Runtime, TransactionSettings};
use highwater_client::producer::ProducerSettings;
use highwater_client::security::acl::{
    ALL_USERS, Acl, AclFilter, CLUSTER, Operation, PatternType, Permission, ResourceType, WILDCARD,
};

use self::service::{GROUP, Order, Service, TOPIC, connect};
use super::*;
use crate::lan::Lan;
use crate::shape::pick;

const MEMBERS: usize = 2;

#[derive(Clone, Copy, Debug)]
enum Event {
    TopicGrows,
    TopicIsCreatedAgain,
    RightGoesAndReturns,
    TransactionIsPending,
    HostLosesPower,
    ConnectionsGoSilent,
    MemberEnds(Order),
    SizeLimitFalls,
    QuotaApplies,
}

const EVENTS: [Event; 10] = [
    Event::TopicGrows,
    Event::TopicIsCreatedAgain,
    Event::RightGoesAndReturns,
    Event::TransactionIsPending,
    Event::HostLosesPower,
    Event::ConnectionsGoSilent,
    Event::MemberEnds(Order::Close),
    Event::MemberEnds(Order::Crash),
    Event::SizeLimitFalls,
    Event::QuotaApplies,
];

fn topic_of(partitions: i32) -> CreateTopic {
    CreateTopic {
        name: TOPIC.to_owned(),
        partitions,
        replication_factor: 3,
        configs: Vec::new(),
    }
}

fn setting(resource: ConfigResource, name: &str, value: &str) -> AlterConfigs {
    AlterConfigs {
        resource,
        changes: vec![AlterConfig {
            name: name.to_owned(),
            operation: ConfigOperation::Set(value.to_owned()),
        }],
        validate_only: false,
    }
}

struct Day {
    world: World,
    service: Rc<Service>,
    partitions: i32,
    prng: Prng,
}

impl Day {
    /// Three nodes and the topic, without a service.
    fn quiet(seed: u64, partitions: i32) -> Day {
        let mut world = at_work_with(seed, 5, |shape| shape.secures_peers = true);
        world.settle("the first producer ends", World::are_clients_done);
        let mut day = Day {
            world,
            service: Rc::default(),
            partitions,
            prng: Prng::new(seed),
        };
        day.create_topic();
        day
    }

    /// The seed chooses the protocol of the group and its start.
    fn begin(seed: u64) -> Day {
        let mut day = Day::quiet(seed, 3);
        let protocol = match seed % 2 {
            0 => GroupProtocol::Classic,
            _ => GroupProtocol::Consumer { assignor: None },
        };
        let start = [OffsetSpec::End, OffsetSpec::Beginning][seed as usize / 2 % 2];
        for number in 0..MEMBERS {
            Lan::spawn(Rc::clone(&day.service).serve(number, protocol.clone(), start));
        }
        Lan::spawn(Rc::clone(&day.service).write());
        day.wait_until_placed();
        day
    }

    fn wait_until_placed(&mut self) {
        let service = Rc::clone(&self.service);
        self.world.pass(2 * SECOND);
        self.world.settle("the members are placed", |_| {
            service.placed.borrow().len() == MEMBERS
        });
    }

    fn run<T: 'static>(
        &mut self,
        work: impl Future<Output = Result<T, ClientError>> + 'static,
    ) -> T {
        let result = Rc::new(RefCell::new(None));
        let place = Rc::clone(&result);
        Lan::spawn(async move {
            place.replace(Some(work.await.expect("the work succeeds")));
        });
        self.world
            .settle("the work is done", |_| result.borrow().is_some());
        result.take().expect("it is done")
    }

    fn call<C: Call + 'static>(&mut self, call: C) {
        self.run(async move { connect().await.call(Target::Controller, &call).await });
    }

    fn create_topic(&mut self) {
        self.call(topic_of(self.partitions));
    }

    fn write_for(&mut self, ns: u64) {
        self.service.is_writing.set(true);
        self.world.pass(ns);
        self.service.is_writing.set(false);
    }

    fn check_all_is_read(&mut self, after: &str) {
        let service = Rc::clone(&self.service);
        let is_read = |_: &World| service.outstanding.get() == 0 && service.unread().is_empty();
        let is_read = self.world.pass_until(SETTLE_MS * MS, is_read);
        assert!(is_read, "after {after}, unread are {:?}", service.unread());
    }

    fn end_members(&mut self, order: Order, count: usize) {
        let service = Rc::clone(&self.service);
        service
            .orders
            .borrow_mut()
            .extend((0..count).map(|number| (number, order)));
        self.world
            .settle("members end", |_| service.orders.borrow().is_empty());
    }

    /// Enforces ACLs that allow everything else.
    fn deny(&mut self, kind: ResourceType, name: &str, operation: Operation) {
        let acl = |resource_type, name: &str, operation, permission| Acl {
            resource_type,
            name: name.to_owned(),
            pattern_type: PatternType::Literal,
            principal: ALL_USERS.to_owned(),
            host: WILDCARD.to_owned(),
            operation,
            permission,
        };
        let everything = [
            (ResourceType::Cluster, CLUSTER),
            (ResourceType::Topic, WILDCARD),
            (ResourceType::Group, WILDCARD),
            (ResourceType::TransactionalId, WILDCARD),
        ];
        let grants =
            everything.map(|(kind, name)| acl(kind, name, Operation::All, Permission::Allow));
        let mode = |value| setting(ConfigResource::AllBrokers, "authorization.mode", value);
        self.call(mode("audit"));
        self.call(CreateAcls(grants.to_vec()));
        self.call(mode("enforce"));

        self.call(CreateAcls(vec![acl(
            kind,
            name,
            operation,
            Permission::Deny,
        )]));
        self.world.pass(100 * MS);
    }

    fn lift_denials(&mut self) {
        let mut denials = AclFilter::ALL;
        denials.codes[3] = Permission::Deny as i8;
        self.call(DeleteAcls(vec![denials]));
        self.world.pass(100 * MS);
    }

    fn play(&mut self, event: Event) {
        let (node, guest) = (self.prng.below(3) as usize, self.world.guest());
        match event {
            Event::TopicGrows => {
                self.partitions += 2;
                let (topic, total) = (TOPIC.to_owned(), self.partitions);
                self.call(CreatePartitions { topic, total });
            }
            Event::TopicIsCreatedAgain => {
                let name = TOPIC.to_owned();
                self.call(DeleteTopic { name });
                self.create_topic();
            }
            Event::RightGoesAndReturns => {
                let resources = [(ResourceType::Topic, TOPIC), (ResourceType::Group, GROUP)];
                let (kind, name) = pick(&mut self.prng, &resources);
                self.deny(kind, name, Operation::Read);
                self.write_for(3 * SECOND);
                assert!(
                    !self.service.unread().is_empty(),
                    "the denial has no effect"
                );
                self.lift_denials();
            }
            Event::TransactionIsPending => {
                self.end_members(Order::Close, MEMBERS);
                Lan::spawn(async {
                    hold_offsets_back()
                        .await
                        .expect("the transaction is accepted")
                });
            }
            Event::HostLosesPower => {
                self.world.lose_power(node);
                self.world.recover_in(4 * SECOND, node, Recovery::Start);
            }
            Event::ConnectionsGoSilent => {
                let until_ns = self.world.now_ns() + 4 * SECOND;
                self.world.machines.network.hold_back(guest, node, until_ns);
            }
            Event::MemberEnds(order) => {
                let count = 1 + self.prng.below(MEMBERS as u64) as usize;
                self.end_members(order, count);
            }
            Event::SizeLimitFalls => {
                let topic = ConfigResource::Topic(TOPIC.to_owned());
                self.call(setting(topic, "max.message.bytes", "120"));
            }
            Event::QuotaApplies => self.call(AlterQuotas {
                entity: [("client-id".to_owned(), None)].into(),
                values: vec![("consumer_byte_rate".to_owned(), Some(5_000.0))],
            }),
        }

        let acknowledged = self.service.acknowledged.borrow().len();
        self.write_for(6 * SECOND);
        self.check_all_is_read(&format!("{event:?}"));
        assert!(
            self.service.acknowledged.borrow().len() > acknowledged,
            "{event:?}"
        );
        self.wait_until_placed();
        self.world
            .settle("the replicas are in sync", World::are_in_sync);
    }
}

/// Has the group's offsets in a transaction for longer than a call may take, and aborts it.
async fn hold_offsets_back() -> Result<(), ClientError> {
    let client = connect().await;
    let fetch = OffsetFetch {
        group: GROUP.to_owned(),
        partitions: None,
        require_stable: false,
    };
    let committed = client.call_coordinator(GROUP, &fetch).await?;
    let commit = OffsetCommit {
        group: GROUP.to_owned(),
        generation: GENERATION_NONE,
        member_id: String::new(),
        instance_id: None,
        offsets: committed
            .into_keys()
            .map(|at| (at, CommittedOffset::at(1 << 20)))
            .collect(),
    };

    let (transactions, settings) = (
        TransactionSettings::new("holder"),
        ProducerSettings::default(),
    );
    let mut producer =
        TransactionalProducer::start(&client, transactions, settings, |_| ()).await?;
    producer.send_offsets(commit).await?;
    Lan::sleep(Duration::from_secs(5)).await;
    producer.abort().await
}

/// Each protocol and each start meets the event before any record is written.
fn meet(event: Event) {
    for seed in 1..5 {
        Day::begin(seed).play(event);
    }
}

#[test]
fn members_read_all_of_an_added_partition() {
    meet(Event::TopicGrows);
}

#[test]
fn later_members_read_all_of_a_partition_that_their_predecessors_never_saw() {
    for seed in [4, 5] {
        let mut day = Day::begin(seed);
        day.service.is_down.set(true);
        day.end_members(Order::Close, MEMBERS);
        let (topic, total) = (TOPIC.to_owned(), 8);
        day.call(CreatePartitions { topic, total });
        day.write_for(3 * SECOND);

        day.service.is_down.set(false);
        day.check_all_is_read("a restart");
    }
}

#[test]
fn members_read_all_of_a_topic_that_was_created_again() {
    for seed in 1..5 {
        let mut day = Day::begin(seed);
        day.write_for(SECOND);
        day.check_all_is_read("the start");
        day.play(Event::TopicIsCreatedAgain);
    }
}

#[test]
fn members_go_on_when_a_right_returns() {
    meet(Event::RightGoesAndReturns);
}

#[test]
fn members_wait_for_a_pending_transaction() {
    meet(Event::TransactionIsPending);
}

#[test]
fn a_crash_before_the_first_record_skips_none() {
    for seed in [4, 5] {
        let mut day = Day::begin(seed);
        day.end_members(Order::Crash, MEMBERS);
        day.write_for(SECOND);
        day.check_all_is_read("a crash");
    }
}

#[test]
fn days_of_random_events_keep_the_rules() {
    let seeds = std::env::var("TEST_SEEDS").map_or(4, |it| it.parse().expect("a number"));
    for seed in 1..=seeds {
        let mut day = Day::begin(seed);
        for _ in 0..6 {
            let event = pick(&mut day.prng, &EVENTS);
            println!("seed {seed}: {event:?}");
            day.play(event);
        }
    }
}

#[test]
fn clients_follow_a_leader_that_has_lost_power_within_a_second() {
    for (seed, node) in (1..7).zip((0..3).cycle()) {
        let mut day = Day::begin(seed);
        day.write_for(SECOND);
        day.world.lose_power(node);
        day.write_for(SECOND / 5);

        let service = Rc::clone(&day.service);
        let is_stored = |_: &World| service.outstanding.get() == 0;
        assert!(
            day.world.pass_until(4 * SECOND / 5, is_stored),
            "seed {seed}"
        );
        let is_read = |_: &World| service.unread().is_empty();
        assert!(day.world.pass_until(3 * SECOND, is_read), "seed {seed}");
    }
}

/// The leader's last response arrives while the client asks about it. It stays in the cluster, but no later
/// request of the client reaches it.
#[test]
fn a_last_response_does_not_hide_the_loss_of_a_leader() {
    let mut day = Day::quiet(1, 1);
    let (leader, _) = day.run(async {
        let client = connect().await;
        client.topic_partitions(TOPIC).await?;
        client.with_metadata(|it| it.leader(TOPIC, 0))
    });
    Lan::spawn(Rc::clone(&day.service).write());
    day.write_for(SECOND);

    let (machine, guest, now_ns) = (machine_of(leader), day.world.guest(), day.world.now_ns());
    day.world
        .machines
        .network
        .hold_back(machine, guest, now_ns + 400 * MS);
    day.write_for(40 * MS);
    day.world
        .machines
        .network
        .hold_back(guest, machine, now_ns + 60 * SECOND);
    day.write_for(40 * MS);

    let partitions = vec![Reassignment {
        topic: TOPIC.to_owned(),
        partition: 0,
        brokers: Some(Vec::from_iter((0..3).map(|step| (leader + step) % 3 + 1))),
    }];
    day.call(ReassignPartitions { partitions });
    day.call(ElectPreferredLeaders);
    for other in (0..3).filter(|node| *node != machine) {
        day.world
            .machines
            .network
            .cut(guest, other, now_ns + 600 * MS);
    }

    let service = Rc::clone(&day.service);
    let is_stored = |_: &World| service.outstanding.get() == 0;
    assert!(day.world.pass_until(3 * SECOND, is_stored));
}

/// The question about a slow broker may go to the one that has just lost power.
#[test]
fn a_slow_broker_does_not_hide_the_loss_of_another() {
    for (slow, lost) in [(0, 1), (1, 0), (2, 0)] {
        let mut day = Day::quiet(1, 3);
        Lan::spawn(Rc::clone(&day.service).write());
        day.write_for(SECOND);

        let (guest, until_ns) = (day.world.guest(), day.world.now_ns() + 400 * MS);
        day.world.machines.network.hold_back(slow, guest, until_ns);
        day.write_for(200 * MS);
        day.world.lose_power(lost);
        day.write_for(200 * MS);

        let service = Rc::clone(&day.service);
        let is_stored = |_: &World| service.outstanding.get() == 0;
        assert!(day.world.pass_until(800 * MS, is_stored), "{slow}, {lost}");
    }
}

#[test]
fn a_slow_leader_keeps_its_connections() {
    let mut world = at_work(1, u64::MAX, Datagrams::Arrive);
    let (leader, guest) = (world.a_leader(), world.guest());
    let connections = |world: &World| {
        let network = &world.machines.network;
        let own = network.ends().filter(|(_, place)| place.machine == guest);
        BTreeSet::from_iter(
            own.map(|it| it.0)
                .filter(|id| network.other_machine(*id) == Some(leader)),
        )
    };
    let before = connections(&world);

    let until_ns = world.now_ns() + 3 * SECOND;
    world.machines.network.hold_back(leader, guest, until_ns);
    world.pass(4 * SECOND);
    assert_eq!(connections(&world), before);
}
