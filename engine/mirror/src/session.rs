//! One mirror on one thread of a node: it gives each of the thread's partitions a cursor and a lane, and
//! reports their progress.

mod source;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use highwater_base::{Now, TopicId};
use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::mirror::account::{Entry, Report};
use highwater_meta::mirror::{
    COPIER_ID, Checkpoint, Definition, Description, Key, MirroredTopic, NOTES_MAX, Phase, Progress,
    State, Step, client_id,
};

use self::source::{SourceView, Watcher};
use crate::MirrorError;
use crate::account::Account;
use crate::copier::{Host, Task, connect, interval};
use crate::cursor::{COPY_ANEW, Cursor, Identity};
use crate::findings::{Duty, Findings};
use crate::sites::{Sites, change, change_in_pages, topics_of};
use crate::topics::{Selection, original};

/// The brokers of one source that a node copies from.
const LANES_MAX: usize = 256;

pub(crate) type Shared = Rc<RefCell<Cursor>>;

/// A partition that this thread copies.
struct Led<'a> {
    topic: &'a MirroredTopic,
    index: i32,
    leader_epoch: i32,
}

pub(crate) struct Session<H: Host> {
    pub host: Rc<H>,
    pub mirror: Definition,
    /// Has the node's rights, so that a mirror whose owner has none can still report that.
    local: Client<H::Runtime>,
    /// The newest clients. `None` while the source is out of reach.
    sites: RefCell<Option<Sites<H::Runtime>>>,
    /// As the controller last described them.
    topics: RefCell<Rc<[MirroredTopic]>>,
    pub cursors: RefCell<BTreeMap<Key, Shared>>,
    findings: RefCell<Findings>,
}

impl<H: Host> Session<H> {
    pub fn start(
        host: &Rc<H>,
        local: &Client<H::Runtime>,
        mirror: &Definition,
    ) -> (Rc<Self>, Task) {
        let session = Rc::new(Session {
            host: Rc::clone(host),
            mirror: mirror.clone(),
            local: local.clone(),
            sites: RefCell::new(None),
            topics: Default::default(),
            cursors: Default::default(),
            findings: Default::default(),
        });
        (
            Rc::clone(&session),
            Task::spawn::<H::Runtime>(session.run()),
        )
    }

    pub fn now(&self) -> Now {
        self.local.now()
    }

    /// The node's first thread has all duties that concern no single partition.
    pub fn is_first(&self) -> bool {
        self.host.thread() == 0
    }

    pub fn sites(&self) -> Option<Sites<H::Runtime>> {
        self.sites.borrow().clone()
    }

    pub fn topics(&self) -> Rc<[MirroredTopic]> {
        Rc::clone(&self.topics.borrow())
    }

    pub fn cursors_at(&self, broker: i32) -> Vec<Shared> {
        let cursors = self.cursors.borrow();
        let is_there = |it: &&Shared| it.borrow().identity.source_leader == Some(broker);
        cursors.values().filter(is_there).cloned().collect()
    }

    pub fn note(&self, duty: Duty, result: Result<Vec<Entry>, MirrorError>) {
        let faults = self
            .findings
            .borrow_mut()
            .add(duty, self.now().wall_ms, result);
        for note in Account::from_iter(faults).sentences() {
            tracing::warn!(mirror = self.mirror.name, ?note, "a mirror needs attention");
        }
    }

    pub fn forget(&self, duties: &[Duty]) {
        for duty in duties {
            self.findings.borrow_mut().forget(*duty);
        }
    }

    pub fn has_compared_topics(&self) -> bool {
        self.report().topics_ms.is_some()
    }

    /// This node's part of the account.
    pub fn report(&self) -> Report {
        let (node, at_ms) = (self.host.node_id(), self.now().wall_ms);
        self.findings
            .borrow()
            .report(&self.mirror.name, node, at_ms)
    }

    /// Takes the controller's description, and reports to it. This never waits for the source.
    pub async fn update(&self, found: &Description) -> Result<(), ClientError> {
        let (name, at_ms) = (&self.mirror.name, self.now().wall_ms);
        let topics = found.topics.iter().filter(|it| it.link.mirror == *name);
        self.topics.replace(topics.cloned().collect());

        let row_of = |(key, it): (&Key, &Shared)| {
            (
                *key,
                Progress {
                    at_ms,
                    ..it.borrow().progress.clone()
                },
            )
        };
        let rows = Vec::from_iter(self.cursors.borrow().iter().map(row_of));
        change_in_pages(&self.local, name, &rows, Step::Report).await?;
        if !self.is_first() {
            return Ok(());
        }

        let report = self.report();
        let mut notes = Account::from_iter(report.entries.iter().cloned()).sentences();
        notes.truncate(NOTES_MAX);
        change(&self.local, name, Step::Notes(report.node, notes)).await?;
        change(&self.local, name, Step::Account(report)).await
    }

    /// Completes the identity of a partition that can be copied.
    fn locate(
        &self,
        source: &SourceView,
        checkpoint: &Checkpoint,
        it: &mut Identity,
    ) -> Result<(), MirrorError> {
        let topics = source.topics.as_ref().map_err(Clone::clone)?;
        let topic = original((&it.topic, it.source_id.0), topics)?;
        let partition = topic
            .partitions
            .get(it.key.1 as usize)
            .filter(|it| it.leader.is_some());
        let partition = partition.ok_or_else(|| {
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
                "the source has leader epoch {}, but the copy has epoch {epoch}; if the source was \
                 restored from a backup, {COPY_ANEW}",
                partition.leader_epoch,
            )));
        }

        if self.mirror.state == State::Running
            && checkpoint.stop.is_empty()
            && let Some(retention) = source.delete_retention.get(&it.topic)
        {
            it.delete_retention_ms = retention.clone()?;
            it.source_leader = partition.leader;
            it.source_epoch = partition.leader_epoch;
        }
        Ok(())
    }

    /// The partitions that this node leads, and that are this thread's.
    async fn led<'a>(
        &self,
        as_owner: &Client<H::Runtime>,
        all: &'a [MirroredTopic],
    ) -> Vec<Led<'a>> {
        let topics = Vec::from_iter(all.iter().filter(|it| it.link.phase == Phase::Copying));
        let names = topics.iter().map(|it| it.link.topic.clone());
        let local = topics_of(as_owner, Some(names.collect()))
            .await
            .unwrap_or_default();

        let mut led = Vec::new();
        for topic in topics {
            let placed = local
                .get(&topic.link.topic)
                .filter(|it| it.id.0 == topic.link.id);
            for here in placed
                .into_iter()
                .flat_map(|it| &it.partitions)
                .take(topic.partitions.len())
            {
                if here.leader.is_some_and(|it| self.host.is_here(it))
                    && self.host.team().thread_of((topic.link.id, here.index)) == self.host.thread()
                {
                    led.push(Led {
                        topic,
                        index: here.index,
                        leader_epoch: here.leader_epoch,
                    });
                }
            }
        }
        led
    }

    fn assign(&self, led: &[Led<'_>], source: &SourceView, selection: Option<&Selection>) {
        let mut former = self.cursors.take();
        for &Led {
            topic,
            index,
            leader_epoch,
        } in led
        {
            let (link, (checkpoint, reported)) = (&topic.link, &topic.partitions[index as usize]);
            let key = (link.id, index);
            let mut identity = Identity {
                topic: link.topic.clone(),
                key,
                leader_epoch,
                source_id: TopicId(link.source_id),
                accepts_loss: selection.is_some_and(|it| it.accepts_loss(&link.topic)),
                ..Identity::default()
            };
            let located = self.locate(source, checkpoint, &mut identity);
            let shared = match former.remove(&key) {
                Some(it) if *it.borrow().identity == identity => it,
                other => {
                    let progress =
                        other.map_or_else(|| reported.clone(), |it| it.borrow().progress.clone());
                    Rc::new(RefCell::new(Cursor::new(identity, progress)))
                }
            };

            let mut cursor = shared.borrow_mut();
            cursor.follow(checkpoint);
            if let Some(why) = cursor.stop_to_report(checkpoint) {
                tracing::error!(
                    topic = link.topic,
                    partition = index,
                    "a mirrored partition has stopped: {why}"
                );
            }
            if let Err(error) = located {
                cursor.fail(self.now(), &error);
            } else if cursor.identity.source_leader.is_none() {
                cursor.progress.problem.clear();
            }
            self.cursors.borrow_mut().insert(key, Rc::clone(&shared));
        }
    }

    /// Runs one lane for each broker of the source that leads a partition of this thread.
    fn adjust_lanes(self: &Rc<Self>, lanes: &mut BTreeMap<i32, Task>) {
        let leader_of = |it: &Shared| it.borrow().identity.source_leader;
        let brokers = BTreeSet::from_iter(self.cursors.borrow().values().filter_map(leader_of));
        lanes.retain(|it, _| brokers.contains(it));

        for broker in brokers {
            if lanes.len() < LANES_MAX || lanes.contains_key(&broker) {
                let lane = || Task::spawn::<H::Runtime>(crate::lane::run(Rc::clone(self), broker));
                lanes.entry(broker).or_insert_with(lane);
                continue;
            }
            let error = MirrorError::Other(format!(
                "a node copies from {LANES_MAX} brokers of a source at most"
            ));
            for cursor in self.cursors_at(broker) {
                cursor.borrow_mut().fail(self.now(), &error);
            }
        }
    }

    async fn run(self: Rc<Self>) {
        let as_owner = connect(&*self.host, &client_id(COPIER_ID, &self.mirror.name)).await;
        // The duties report a pattern that is no regular expression.
        let selection = Selection::of(&self.mirror).ok();
        let (mut watcher, mut lanes) = (Watcher::default(), BTreeMap::new());
        let mut duties = None;
        loop {
            let all = self.topics();
            let led = self.led(&as_owner, &all).await;
            if self.is_first() || !led.is_empty() {
                watcher.update(&self, &as_owner, &led).await;
                let result = watcher.view.topics.as_ref().map(|_| Vec::new());
                self.note(Duty::Source, result.map_err(Clone::clone));
                duties.get_or_insert_with(|| {
                    Task::spawn::<H::Runtime>(crate::duties::run(Rc::clone(&self)))
                });
            }

            self.assign(&led, &watcher.view, selection.as_ref());
            self.adjust_lanes(&mut lanes);
            H::Runtime::sleep(interval::<H>(&all)).await;
        }
    }
}
