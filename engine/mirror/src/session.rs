//! One mirror on one node: it gives each partition led here a cursor and a lane, and reports their
//! progress.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use futures_util::{StreamExt, stream};
use highwater_base::TopicId;
use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::mirror::{
    COPIER_ID, Checkpoint, Definition, Description, Key, Link, MirroredTopic, NOTES_MAX, Phase,
    Progress, State, Step, client_id,
};

use crate::MirrorError;
use crate::copier::{Host, Task, connect, interval};
use crate::cursor::{Cursor, Identity};
use crate::sites::{CALLS_AT_ONCE, Sites, Topics, change, change_in_pages, topics_of};
use crate::topics::{delete_retention_ms, original};

/// The brokers of one source that a node copies from.
const LANES_MAX: usize = 256;
/// In intervals.
const SETTINGS_EVERY: u64 = 20;
const FORGET_EVERY: u64 = 7200;

pub(crate) type Shared = Rc<RefCell<Cursor>>;

/// The kinds of work whose problems concern no single partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Duty {
    Source,
    Topics,
    Settings,
    Security,
    Groups,
    Deletions,
}

pub(crate) struct Session<H: Host> {
    pub host: Rc<H>,
    pub mirror: Definition,
    /// Has the node's rights, so that a mirror whose owner has none can still report that.
    local: Client<H::Runtime>,
    /// Each lane of the node has a weak reference.
    pub lane_counter: Rc<()>,
    /// When the byte rate allows the next append.
    pub free_at_ns: Cell<u64>,
    /// As the controller last described them.
    pub topics: RefCell<Rc<[MirroredTopic]>>,
    /// The originals of those.
    pub source: RefCell<Rc<Result<Topics, MirrorError>>>,
    /// The source's `delete.retention.ms`, by the id of the copy.
    retention: RefCell<BTreeMap<[u8; 16], Retention>>,
    pub cursors: RefCell<BTreeMap<Key, Shared>>,
    notes: RefCell<BTreeMap<Duty, Vec<String>>>,
}

type Retention = Result<Option<i64>, MirrorError>;

impl<H: Host> Session<H> {
    pub fn start(
        host: &Rc<H>,
        local: &Client<H::Runtime>,
        mirror: &Definition,
        lane_counter: &Rc<()>,
    ) -> (Rc<Self>, Task) {
        let session = Rc::new(Session {
            host: Rc::clone(host),
            mirror: mirror.clone(),
            local: local.clone(),
            lane_counter: Rc::clone(lane_counter),
            free_at_ns: Cell::new(0),
            topics: Default::default(),
            source: RefCell::new(Rc::new(Ok(Topics::new()))),
            retention: Default::default(),
            cursors: Default::default(),
            notes: Default::default(),
        });
        (
            Rc::clone(&session),
            Task::spawn::<H::Runtime>(session.run()),
        )
    }

    pub fn topics(&self) -> Rc<[MirroredTopic]> {
        Rc::clone(&self.topics.borrow())
    }

    pub fn cursors_at(&self, broker: i32) -> Vec<Shared> {
        self.cursors
            .borrow()
            .values()
            .filter(|it| it.borrow().identity.source_leader == Some(broker))
            .cloned()
            .collect()
    }

    pub fn note(&self, duty: Duty, result: Result<Vec<String>, MirrorError>) {
        let mut notes = result.unwrap_or_else(|it| vec![it.for_copier()]);
        notes.truncate(NOTES_MAX);
        let former = self
            .notes
            .borrow_mut()
            .insert(duty, notes.clone())
            .unwrap_or_default();
        notes
            .iter()
            .filter(|it| !former.contains(it))
            .for_each(|note| {
                tracing::warn!(mirror = self.mirror.name, ?note, "a mirror needs attention")
            });
    }

    /// Whether the source is out of reach, or some of its topics are not followed.
    pub fn misses_topics(&self) -> bool {
        let notes = self.notes.borrow();
        [Duty::Source, Duty::Topics, Duty::Settings]
            .iter()
            .any(|duty| notes.get(duty).is_some_and(|it| !it.is_empty()))
    }

    /// Takes the controller's description, and reports to it. This never waits for the source.
    pub async fn update(&self, found: &Description) -> Result<(), ClientError> {
        let (name, at_ms) = (&self.mirror.name, self.local.now().wall_ms);
        self.topics.replace(
            found
                .topics
                .iter()
                .filter(|it| it.link.mirror == *name)
                .cloned()
                .collect(),
        );
        let rows = Vec::from_iter(self.cursors.borrow().iter().map(|(key, it)| {
            (
                *key,
                Progress {
                    at_ms,
                    ..it.borrow().progress.clone()
                },
            )
        }));
        change_in_pages(&self.local, name, &rows, Step::Report).await?;
        let notes = self.notes.borrow().values().flatten().cloned().collect();
        change(&self.local, name, Step::Notes(self.host.node_id(), notes)).await
    }

    /// Completes the identity of a partition that can be copied.
    fn locate(
        &self,
        link: &Link,
        checkpoint: &Checkpoint,
        it: &mut Identity,
    ) -> Result<(), MirrorError> {
        let source = self.source.borrow();
        let topic = original(link, (**source).as_ref().map_err(Clone::clone)?)?;
        let partition = topic
            .partitions
            .get(it.key.1 as usize)
            .filter(|it| it.leader.is_some())
            .ok_or_else(|| {
                MirrorError::Source(ClientError::NoLeader {
                    topic: it.topic.clone(),
                    partition: it.key.1,
                })
            })?;
        if let Some(epoch) = checkpoint
            .epoch
            .filter(|it| (0..*it).contains(&partition.leader_epoch))
        {
            return Err(MirrorError::Other(format!(
                "the source has leader epoch {}, but the copy has epoch {epoch}; if the source \
                 was restored from a backup, {}",
                partition.leader_epoch,
                crate::cursor::COPY_ANEW
            )));
        }
        if self.mirror.state == State::Running
            && checkpoint.stop.is_empty()
            && let Some(retention) = self.retention.borrow().get(&link.id)
        {
            (it.delete_retention_ms, it.source_leader, it.source_epoch) =
                (retention.clone()?, partition.leader, partition.leader_epoch);
        }
        Ok(())
    }

    fn assign(&self, topics: &[&MirroredTopic], local: &Topics) {
        let mut former = self.cursors.take();
        for MirroredTopic { link, partitions } in topics {
            let placed = local
                .get(&link.topic)
                .filter(|it| it.id.0 == link.id)
                .into_iter()
                .flat_map(|it| &it.partitions);
            for (here, (checkpoint, reported)) in placed
                .zip(partitions)
                .filter(|(it, _)| it.leader.is_some_and(|it| self.host.is_here(it)))
            {
                let key = (link.id, here.index);
                let mut identity = Identity {
                    topic: link.topic.clone(),
                    key,
                    leader_epoch: here.leader_epoch,
                    source_id: TopicId(link.source_id),
                    ..Identity::default()
                };
                let located = self.locate(link, checkpoint, &mut identity);
                let cursor = match former.remove(&key) {
                    Some(it) if *it.borrow().identity == identity => it,
                    other => Rc::new(RefCell::new(Cursor::new(
                        identity,
                        other.map_or_else(|| reported.clone(), |it| it.borrow().progress.clone()),
                    ))),
                };
                cursor.borrow_mut().follow(checkpoint);
                if let Some(why) = cursor.borrow_mut().stop_to_report(checkpoint) {
                    tracing::error!(
                        topic = link.topic,
                        partition = here.index,
                        "a mirrored partition has stopped: {why}"
                    );
                }
                if let Err(error) = located {
                    cursor.borrow_mut().fail(self.local.now(), &error);
                } else if cursor.borrow().identity.source_leader.is_none() {
                    cursor.borrow_mut().progress.problem.clear();
                }
                self.cursors.borrow_mut().insert(key, cursor);
            }
        }
    }

    async fn learn_retention(
        &self,
        sites: &Sites<H::Runtime>,
        topics: &[&MirroredTopic],
        renews: bool,
    ) {
        let known = &self.retention.take();
        let all = stream::iter(topics).map(async |it| {
            (
                it.link.id,
                match known.get(&it.link.id) {
                    Some(Ok(ms)) if !renews => Ok(*ms),
                    _ => sites
                        .source_settings(&it.link.topic)
                        .await
                        .map(|it| delete_retention_ms(&it)),
                },
            )
        });
        self.retention
            .replace(all.buffered(CALLS_AT_ONCE).collect().await);
    }

    /// Connects anew after each failure, which also reads the credentials again.
    async fn ask_source(
        self: &Rc<Self>,
        as_owner: &Client<H::Runtime>,
        connected: &mut Option<(Sites<H::Runtime>, Task)>,
        topics: &[&MirroredTopic],
        round: u64,
    ) -> Result<Topics, MirrorError> {
        let (sites, duties) = match connected.take() {
            Some(it) => it,
            None => {
                let sites = Sites {
                    mirror: self.mirror.clone(),
                    local: as_owner.clone(),
                    source: self
                        .host
                        .connect_source(&self.mirror)
                        .await
                        .map_err(MirrorError::Source)?,
                };
                (
                    sites.clone(),
                    Task::spawn::<H::Runtime>(crate::duties::run(Rc::clone(self), sites)),
                )
            }
        };
        if (round + 1).is_multiple_of(FORGET_EVERY) {
            sites.local.forget_topics();
            sites.source.forget_topics();
        }
        let found = sites.source_topics(names(topics)).await?;
        self.learn_retention(&sites, topics, round.is_multiple_of(SETTINGS_EVERY))
            .await;
        *connected = Some((sites, duties));
        Ok(found)
    }

    async fn run(self: Rc<Self>) {
        let as_owner = connect(&*self.host, &client_id(COPIER_ID, &self.mirror.name)).await;
        let (mut connected, mut lanes) = (None, BTreeMap::new());
        for round in 0.. {
            let all = self.topics();
            let topics = Vec::from_iter(all.iter().filter(|it| it.link.phase == Phase::Copying));
            let source = self
                .ask_source(&as_owner, &mut connected, &topics, round)
                .await;
            self.note(
                Duty::Source,
                source.as_ref().map(|_| Vec::new()).map_err(Clone::clone),
            );
            self.source.replace(Rc::new(source));
            self.assign(
                &topics,
                &topics_of(&as_owner, names(&topics))
                    .await
                    .unwrap_or_default(),
            );
            let brokers = BTreeSet::from_iter(
                self.cursors
                    .borrow()
                    .values()
                    .filter_map(|it| it.borrow().identity.source_leader),
            );
            lanes.retain(|it, _| brokers.contains(it));
            for broker in brokers {
                if lanes.len() == LANES_MAX && !lanes.contains_key(&broker) {
                    let error = MirrorError::Other(format!(
                        "a node copies from {LANES_MAX} brokers of a source at most"
                    ));
                    self.cursors_at(broker)
                        .iter()
                        .for_each(|it| it.borrow_mut().fail(self.local.now(), &error));
                } else if let Some((sites, _)) = &connected {
                    lanes.entry(broker).or_insert_with(|| {
                        Task::spawn::<H::Runtime>(crate::lane::run(
                            Rc::clone(&self),
                            sites.clone(),
                            broker,
                        ))
                    });
                }
            }
            H::Runtime::sleep(interval::<H>(&all)).await;
        }
    }
}

fn names(topics: &[&MirroredTopic]) -> Option<Vec<String>> {
    Some(topics.iter().map(|it| it.link.topic.clone()).collect())
}
