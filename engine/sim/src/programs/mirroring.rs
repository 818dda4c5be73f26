//! The copiers and the operator of a mirror, and the comparison of both clusters.

pub mod migrating;
pub mod switching;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_base::gap::gap_marker;
use highwater_base::prng::Prng;
use highwater_client::calls::{
    CommittedOffset, CreateTopic, DeleteTopic, OffsetCommit, OffsetFetch, OffsetSpec, ProduceBatch,
    Target,
};
use highwater_client::consumer::Start;
use highwater_client::driver::any_runtime::Client;
use highwater_client::driver::{ClientSettings, Runtime};
use highwater_client::group::TopicPartition;
use highwater_client::{ClientError, FetchedRecord};
use highwater_meta::mirror::account::Subject;
use highwater_meta::mirror::{COPIER_ID, Definition, PROMOTION_ID, Step};
use highwater_mirror::copier::Host;
use highwater_mirror::promotion::{Attempt, Promotion};
use highwater_mirror::release::{Switch, fail_over};
use highwater_mirror::status::Summary;
use highwater_mirror::{MirrorError, Sites, Team, change, copier, describe, status};
use highwater_sim_machines::network::Network;
use highwater_wire::records::RecordBatchBuilder;

use super::transactional::{GROUP, PAYMENTS, RECEIPTS};
use super::{is_busy, patiently, pause, settings};
use crate::lan::Lan;
use crate::node::id_of;
use crate::scene::Shared;
use crate::shape::pick;

const NAME: &str = "mirror";
const POLL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Promotion,
    Failover,
    RecreatedSource,
}

/// The machines of a cluster.
#[derive(Clone, Debug)]
pub struct Site(pub Range<usize>);

struct Copier {
    machine: usize,
    team: Arc<Team>,
    thread: usize,
}

impl Host for Copier {
    type Runtime = Lan;
    const INTERVAL: Duration = Duration::from_millis(60);

    fn node_id(&self) -> i32 {
        id_of(self.machine).0
    }

    fn is_here(&self, broker: i32) -> bool {
        broker == self.node_id()
    }

    fn team(&self) -> &Arc<Team> {
        &self.team
    }

    fn thread(&self) -> usize {
        self.thread
    }

    async fn connect(&self, id: &str) -> Result<Client<Lan>, ClientError> {
        Client::connect(&Network::address(self.machine).to_string(), impatient(id)).await
    }

    async fn connect_source(&self, mirror: &Definition) -> Result<Client<Lan>, ClientError> {
        Client::connect(&mirror.source, impatient(COPIER_ID)).await
    }

    fn publish(&self, _: Vec<(&Definition, Summary)>) {}
}

fn impatient(id: &str) -> ClientSettings {
    let mut settings = settings();
    settings.client_id = id.into();
    settings.call_timeout_ms = 500;
    settings
}

impl Site {
    fn bootstrap(&self) -> String {
        Vec::from_iter(self.0.clone().map(|it| Network::address(it).to_string())).join(",")
    }

    async fn connect(&self, id: &str) -> Client<Lan> {
        patiently("connecting", async || {
            Client::connect(&self.bootstrap(), impatient(id)).await
        })
        .await
    }

    /// Unlike real ones, they outlive their nodes, crash by themselves, and may run twice.
    pub fn start_copiers(&self, mut prng: Prng) {
        for machine in self
            .0
            .clone()
            .chain(prng.chance(1, 3).then_some(self.0.start))
        {
            let mut prng = Prng::new(prng.next_u64());
            Lan::spawn(async move {
                loop {
                    let threads = pick(&mut prng, &[1, 1, 2]);
                    let team =
                        Team::new(threads, pick(&mut prng, &[2 << 20, 8 << 20]), Lan::clock());
                    let copiers = (0..threads).map(|thread| {
                        let team = Arc::clone(&team);
                        copier::run(Copier {
                            machine,
                            team,
                            thread,
                        })
                    });
                    Lan::timeout(Duration::from_millis(prng.below(4000)), join_all(copiers)).await;
                }
            });
        }
    }

    async fn mirroring(&self, source: &Site, bytes_per_second: u64) -> Sites<Lan> {
        let mirror = Definition {
            name: NAME.into(),
            source: source.bootstrap(),
            topics: format!("{PAYMENTS}|{RECEIPTS}"),
            groups: ".*".into(),
            replication_factor: self.0.len() as i32,
            bytes_per_second,
            ..Definition::default()
        };
        Sites {
            mirror,
            local: self.connect("operator").await,
            source: source.connect("operator").await,
        }
    }
}

/// Repeats a command until it succeeds. While there are faults, it is also interrupted.
async fn insist<T, E: std::fmt::Display>(
    scene: &Shared,
    prng: &mut Prng,
    command: impl AsyncFn() -> Result<T, E>,
) -> T {
    loop {
        let limit_ms = if is_busy(scene) {
            prng.below(1000) >> prng.below(4)
        } else {
            20_000
        };
        match Lan::timeout(Duration::from_millis(limit_ms), command()).await {
            Some(Ok(done)) => return done,
            Some(Err(error)) => scene
                .borrow()
                .note(|| format!("the operator is told: {error}")),
            None => {}
        }
        Lan::sleep(POLL).await;
    }
}

async fn define(scene: &Shared, it: &Sites<Lan>, prng: &mut Prng) {
    insist(scene, prng, async || {
        change(
            &it.local,
            NAME,
            Step::Define {
                definition: it.mirror.clone(),
                replaces: true,
            },
        )
        .await
    })
    .await;
}

async fn offsets(client: &Client<Lan>) -> BTreeMap<TopicPartition, i64> {
    let call = OffsetFetch {
        group: GROUP.into(),
        partitions: None,
        require_stable: false,
    };
    patiently("fetching offsets", async || {
        client.call_coordinator(GROUP, &call).await
    })
    .await
    .into_iter()
    .map(|(at, it)| (at, it.offset))
    .collect()
}

async fn end_of(client: &Client<Lan>, topic: &str, partition: i32) -> i64 {
    patiently("reading an end", async || {
        client.refresh(None).await?;
        client.list_offsets(topic, OffsetSpec::End).await?[&partition].clone()
    })
    .await
    .unwrap_or(0)
}

pub async fn create_and_watch(
    scene: Shared,
    [first, second]: [Site; 2],
    ending: Ending,
    mut prng: Prng,
) {
    pause(&mut prng, 500).await;
    let it = second
        .mirroring(&first, pick(&mut prng, &[0, 0, 100_000]))
        .await;
    define(&scene, &it, &mut prng).await;
    while !describe(&it.local, NAME)
        .await
        .is_ok_and(|it| it.topics.len() == 2)
    {
        Lan::sleep(POLL).await;
    }
    while is_busy(&scene) && !(ending == Ending::Failover && prng.chance(1, 12)) {
        pause(&mut prng, 150).await;
        // Of several nodes, a former leader may report an older end.
        for (at, offset) in offsets(&it.local)
            .await
            .into_iter()
            .filter(|_| second.0.len() == 1)
        {
            assert!(
                offset <= end_of(&it.local, &at.topic, at.partition).await,
                "a group is beyond the copy of {at}"
            );
        }
    }
    if ending == Ending::Failover {
        insist(&scene, &mut prng, async || {
            fail_over(&it.local, NAME, &[], false).await
        })
        .await;
    }
}

type Records = BTreeMap<(&'static str, i32, i64), FetchedRecord>;

async fn read_topic(client: &Client<Lan>, topic: &str, label: &'static str) -> Records {
    try_read_topic(client, topic, label)
        .await
        .expect("all can be read")
}

async fn try_read_topic(
    client: &Client<Lan>,
    topic: &str,
    label: &'static str,
) -> Result<Records, ClientError> {
    let consumer =
        super::transactional::reader_from(client, topic, None, Start::At(OffsetSpec::Beginning))
            .await;
    let mut all = Records::new();
    while let Some(fetched) = consumer.next_before_end().await? {
        all.extend(
            fetched
                .records
                .into_iter()
                .map(|it| ((label, fetched.partition, it.offset), it)),
        );
    }
    Ok(all)
}

/// The committed records. Their keys are unique, so compaction removes none.
async fn read(client: &Client<Lan>) -> Records {
    patiently("listing topics", async || client.refresh(None).await).await;
    read_topic(client, PAYMENTS, PAYMENTS)
        .await
        .into_iter()
        .chain(read_topic(client, RECEIPTS, RECEIPTS).await)
        .collect()
}

fn assert_within(some: &Records, all: &Records, what: &str) {
    assert_eq!(
        some.iter()
            .find(|(at, it)| all.get(at) != Some(it))
            .map(|(at, _)| at),
        None,
        "{what}"
    );
}

/// A record may be stored twice.
async fn write(client: &Client<Lan>, count: i64) {
    let mut batch = RecordBatchBuilder::new();
    (0..count).for_each(|_| batch.append(client.now().wall_ms, None, Some(b"later"), &[]));
    let batch = &batch.finish();
    while client
        .call_leader(
            PAYMENTS,
            0,
            &ProduceBatch {
                topic: PAYMENTS,
                partition: 0,
                batch,
            },
        )
        .await
        .is_err()
    {
        _ = client.refresh(None).await;
        Lan::sleep(POLL).await;
    }
}

async fn calm(scene: &Shared) {
    while is_busy(scene) {
        Lan::sleep(POLL).await;
    }
    Lan::sleep(10 * POLL).await;
}

/// As `highwater mirror promote`, whose client has an id of its own.
async fn promotion(
    scene: &Shared,
    prng: &mut Prng,
    (sites, site): (&Sites<Lan>, &Site),
    accepted: &[Subject],
    is_dry_run: bool,
) -> Switch {
    let promoter = Sites {
        local: site.connect(PROMOTION_ID).await,
        ..sites.clone()
    };
    let promotion = Promotion {
        topics: Vec::new(),
        idle: POLL,
        accepted: accepted.to_vec(),
        is_dry_run,
    };
    insist(scene, prng, async || {
        // The source may have deleted records before they were copied.
        if accepted.contains(&Subject::History) {
            change(
                &sites.local,
                &sites.mirror.name,
                Step::AcceptLoss(Vec::new()),
            )
            .await?;
        }
        match promoter.try_promote(&promotion).await? {
            Attempt::Ready(switch) => Ok(switch),
            Attempt::Waits(account) => Err(MirrorError::Other(
                promotion.obstacles(&account).sentences().join("; "),
            )),
        }
    })
    .await
}

async fn promote(scene: &Shared, it: &Sites<Lan>, site: &Site, prng: &mut Prng) -> Records {
    promotion(scene, prng, (it, site), &[], false).await;
    calm(scene).await;
    let (original, copy) = (read(&it.source).await, read(&it.local).await);
    assert_within(&original, &copy, "the copy lacks a record");
    assert_within(
        &copy,
        &original,
        "the source has not committed a record of the copy",
    );
    let late = site.connect(COPIER_ID).await;
    let call = OffsetCommit {
        group: GROUP.into(),
        generation: -1,
        member_id: String::new(),
        instance_id: None,
        offsets: [(TopicPartition::new(PAYMENTS, 0), CommittedOffset::at(0))].into(),
    };
    _ = late.call_coordinator(GROUP, &call).await;
    let copied = offsets(&it.local).await;
    for (at, offset) in offsets(&it.source).await {
        assert_eq!(copied.get(&at), Some(&offset), "the group's offset in {at}");
    }
    for topic in insist(scene, prng, async || describe(&it.local, NAME).await)
        .await
        .topics
    {
        let found = insist(scene, prng, async || {
            it.verify(&topic, 0, &mut |_, _| {}).await
        })
        .await;
        assert_eq!(
            (found.different, found.equal as usize),
            (
                0,
                copy.keys()
                    .filter(|(name, at, _)| (*name, *at) == (&topic.link.topic, 0))
                    .count()
            )
        );
    }

    // A leader accepts copiers until it learns of the promotion, and producers from then on.
    write(&it.local, 1).await;
    let end = end_of(&it.local, PAYMENTS, 0).await;
    let call = ProduceBatch {
        topic: PAYMENTS,
        partition: 0,
        batch: &gap_marker(end..end + 1, -1),
    };
    assert!(
        late.call_leader(PAYMENTS, 0, &call).await.is_err(),
        "a copier appends after the promotion"
    );
    let counts = &mut scene.borrow_mut().counts;
    counts.promotions += 1;
    counts.mirrored_records += copy.len() as u64;
    copy
}

async fn go_back(scene: &Shared, [first, second]: &[Site; 2], prng: &mut Prng) {
    let back = first.mirroring(second, 0).await;
    let before = read(&back.local).await;
    write(&back.source, 1 + prng.below(30) as i64).await;
    first.start_copiers(Prng::new(prng.next_u64()));
    define(scene, &back, prng).await;
    let planned = insist(scene, prng, async || {
        Some(back.plan_rewinds().await?)
            .filter(|it| it.len() == 2)
            .ok_or(MirrorError::Other("a topic is missing".into()))
    })
    .await;
    let mut saved = Vec::new();
    for (it, topic) in planned.iter().zip([PAYMENTS, RECEIPTS]) {
        saved.extend(
            insist(scene, prng, async || back.rewind(it, &|_, _| {}).await)
                .await
                .then(|| (it.saved_topic(), topic)),
        );
    }
    let mut kept = promote(scene, &back, first, prng).await;
    for (name, topic) in saved {
        kept.extend(read_topic(&back.local, &name, topic).await);
        scene.borrow_mut().counts.rewinds += 1;
    }
    assert_within(&before, &kept, "the way back discards a record");
}

async fn recreate_source(scene: &Shared, it: &Sites<Lan>) {
    calm(scene).await;
    let end = end_of(&it.source, PAYMENTS, 0).await;
    let create = CreateTopic {
        name: PAYMENTS.into(),
        partitions: 2,
        replication_factor: 1,
        configs: Vec::new(),
    };
    while it.source.call(Target::Controller, &create).await.is_err()
        || end_of(&it.source, PAYMENTS, 0).await > 0
    {
        _ = it
            .source
            .call(
                Target::Controller,
                &DeleteTopic {
                    name: PAYMENTS.into(),
                },
            )
            .await;
        Lan::sleep(POLL).await;
    }
    write(&it.source, end + 10).await;
    while !describe(&it.local, NAME).await.is_ok_and(|all| {
        status::rows(&all, NAME, 0).all(|it| (it.topic == PAYMENTS) == it.problem.is_some())
    }) {
        Lan::sleep(POLL).await;
    }
    assert!(
        read(&it.local).await.values().all(|it| it.key.is_some()),
        "the copy continues with another topic"
    );
    scene.borrow_mut().counts.recreated_sources += 1;
}

pub async fn end(scene: Shared, sites: [Site; 2], ending: Ending, mut prng: Prng) {
    let [first, second] = &sites;
    let it = second.mirroring(first, 0).await;
    match ending {
        Ending::Promotion => _ = promote(&scene, &it, second, &mut prng).await,
        Ending::Failover => go_back(&scene, &sites, &mut prng).await,
        Ending::RecreatedSource => recreate_source(&scene, &it).await,
    }
}
