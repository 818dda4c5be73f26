//! An application of the client library: a producer, members of one group, and the rules that they keep.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use highwater_client::RecordToSend;
use highwater_client::calls::OffsetSpec;
use highwater_client::driver::any_runtime::{Client, GroupConsumer, ProducerHandle};
use highwater_client::driver::{
    ClientSettings, GroupConsumerSettings, GroupProtocol, Rebalance, Runtime,
};
use highwater_client::producer::ProducerSettings;
use highwater_sim_machines::network::Network;

use crate::lan::Lan;

pub const TOPIC: &str = "invoices";
pub const GROUP: &str = "service";
const POLL_MS: u64 = 100;
pub const CALL_LIMIT_MS: u64 = 3_000;
const DELIVERY_MS: u64 = 5_000;
/// What a timer and a backoff may add to a deadline.
const SLACK_MS: u64 = 200;

/// What the world tells a member to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Close,
    Crash,
}

#[derive(Default)]
pub struct Service {
    pub is_writing: Cell<bool>,
    /// Members that have ended do not start again meanwhile.
    pub is_down: Cell<bool>,
    /// Each record has its token as its value.
    pub acknowledged: RefCell<BTreeSet<u64>>,
    pub outstanding: Cell<usize>,
    pub read: RefCell<BTreeSet<u64>>,
    pub orders: RefCell<BTreeMap<usize, Order>>,
    /// The members that have a position in each of their partitions.
    pub placed: RefCell<BTreeSet<usize>>,
    /// By partition: the member that was given it last.
    owners: RefCell<BTreeMap<i32, usize>>,
}

pub async fn connect() -> Client<Lan> {
    let mut settings = ClientSettings::default();
    settings.call_limit_ms = Some(CALL_LIMIT_MS);
    settings.metadata_age_ms_max = 500;
    let bootstrap = Vec::from_iter((0..3).map(|node| Network::address(node).to_string()));
    loop {
        match Client::connect(&bootstrap.join(","), settings.clone()).await {
            Ok(client) => return client,
            Err(_) => Lan::sleep(Duration::from_millis(100)).await,
        }
    }
}

impl Service {
    pub fn unread(&self) -> Vec<u64> {
        Vec::from_iter(
            self.acknowledged
                .borrow()
                .difference(&self.read.borrow())
                .copied(),
        )
    }

    pub async fn write(self: Rc<Self>) {
        let client = connect().await;
        let sent_at = Rc::new(RefCell::new(BTreeMap::new()));
        let (service, clock, times) = (Rc::clone(&self), client.clone(), Rc::clone(&sent_at));
        let mut settings = ProducerSettings::default();
        settings.delivery_timeout_ms = DELIVERY_MS;

        let producer = ProducerHandle::start(&client, settings, move |delivery| {
            for token in &delivery.tokens {
                let deadline_ns = times.borrow_mut().remove(token).expect("it was sent");
                assert!(!clock.now().reached(deadline_ns), "record {token} is late");
                service.outstanding.update(|count| count - 1);
                if delivery.outcome.is_ok() {
                    service.acknowledged.borrow_mut().insert(*token);
                }
            }
        });

        let mut token = 0u64;
        loop {
            Lan::sleep(Duration::from_millis(20)).await;
            let value = token.to_be_bytes();
            let record = RecordToSend {
                key: Some(&value),
                value: Some(&value),
                ..RecordToSend::default()
            };
            // The topic may be missing for a moment.
            if self.is_writing.get() && producer.send(TOPIC, &record).await.is_ok() {
                let deadline_ns = client.now().plus_ms(DELIVERY_MS + SLACK_MS);
                sent_at.borrow_mut().insert(token, deadline_ns);
                self.outstanding.update(|count| count + 1);
                token += 1;
            }
        }
    }

    /// One process after another, each until it is ordered to end.
    pub async fn serve(self: Rc<Self>, number: usize, protocol: GroupProtocol, start: OffsetSpec) {
        let mut settings = GroupConsumerSettings::new(GROUP);
        (settings.protocol, settings.start) = (protocol, start);
        settings.group.session_timeout_ms = 1_000;
        settings.group.heartbeat_interval_ms = 100;
        settings.group.metadata_interval_ms = 500;

        loop {
            let client = connect().await;
            let member = GroupConsumer::subscribe(&client, settings.clone(), &[TOPIC.to_owned()]);
            while !self.orders.borrow().contains_key(&number) {
                self.poll(number, &client, &member).await;
            }

            if self.orders.borrow()[&number] == Order::Close {
                // What it could not commit is read again.
                let _ = member.close().await;
            } else {
                drop(member);
            }
            self.placed.borrow_mut().remove(&number);
            self.orders.borrow_mut().remove(&number);
            Lan::sleep(Duration::from_millis(300)).await;
            while self.is_down.get() {
                Lan::sleep(Duration::from_millis(100)).await;
            }
        }
    }

    async fn poll(&self, number: usize, client: &Client<Lan>, member: &GroupConsumer<Lan>) {
        // A poll may commit before it gives partitions up.
        let deadline_ns = client.now().plus_ms(POLL_MS + CALL_LIMIT_MS + SLACK_MS);
        let on_rebalance = async |change| {
            if let Rebalance::Assigned(added) = change {
                let mut owners = self.owners.borrow_mut();
                owners.extend(added.iter().map(|at| (at.partition, number)));
            }
        };
        let polled = member
            .poll_with(Duration::from_millis(POLL_MS), on_rebalance)
            .await;
        let fetched = polled.unwrap_or_else(|error| panic!("member {number} is told {error}"));
        assert!(!client.now().reached(deadline_ns), "a poll is late");

        match member.reached_end() {
            true => self.placed.borrow_mut().insert(number),
            false => self.placed.borrow_mut().remove(&number),
        };
        if let Some(fetched) = fetched {
            let owner = self.owners.borrow()[&fetched.partition];
            assert_eq!(
                owner, number,
                "partition {} has two readers",
                fetched.partition
            );

            let values = fetched.records.into_iter().filter_map(|it| it.value);
            let tokens = values.map(|it| u64::from_be_bytes(it.try_into().expect("a token")));
            self.read.borrow_mut().extend(tokens);
        }
    }
}
