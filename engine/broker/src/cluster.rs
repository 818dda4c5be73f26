//! A core as a member of a cluster of several nodes. A node alone has none of this.
//!
//! ```text
//!  peers' frames, events of the store, time ──▶ Replicator ──▶ effects ──▶ this shard
//!                                                  ▲                          │
//!                       records of the metadata ───┴──── committed, read ◀────┘ (core 0, `metadata`)
//! ```
//! The replicator knows the protocol between nodes. Here is what a broker makes of it: which logs take
//! records (`leading`), how the metadata log is read and written (`metadata`), who decides on changes of it
//! (`calls`), how its log stays short (`snapshots`), how fast replicas are filled (`throttles`), what is
//! said of damage that other nodes mend (`repair`), what is known of other nodes (`nodes`), how this one
//! stops (`leaving`), what an unclean election does (`unclean`), and how clients see the cluster (`view`,
//! `awaited_leaders`, `hints`). `vote_file` keeps what it has promised, and `copying` gets back a metadata
//! log that was damaged. `doubts` handles what an unclean stop leaves unverified.

pub(crate) mod awaited_leaders;
mod calls;
pub mod copying;
pub(crate) mod doubts;
pub mod hints;
mod leading;
pub(crate) mod leaving;
pub mod metadata;
mod moving;
mod nodes;
mod peer_input;
mod quorum;
pub mod recovery;
mod repair;
mod snapshots;
pub mod start;
mod throttles;
mod unclean;
pub mod view;
pub mod vote_file;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use highwater_base::mutants::mutant;
use highwater_base::{Now, Timestamp};
use highwater_consensus::{Assignment, Notice, Partition};
use highwater_membership::MemberState;
use highwater_meta::Topic;
use highwater_meta::change::Change;
use highwater_meta::image::is_internal;
use highwater_meta::record::MetadataRecord;
use highwater_port::{ConnectionId, Frame, FrameVerdict, Outbox};
use highwater_replication::{Effect, HealthCondition, Mail, Replicator, Step};
use highwater_store::{LogId, Quorum, Store};

use crate::cluster::doubts::StartupDoubts;
use crate::cluster::metadata::MetadataReplica;
use crate::message::Message;
use crate::metadata_log::changes::PendingChange;
use crate::metadata_log::partition_spec;
use crate::shard::Shard;
use crate::shard::core::Tenant;

/// See the module.
#[derive(Debug)]
pub struct Member {
    pub(crate) replicator: Replicator,
    /// What the replicator wants and was not done yet, in its order.
    effects: VecDeque<Effect>,
    /// Somebody is doing it; what comes up meanwhile is for him.
    is_heeding: bool,
    /// Connections to other nodes.
    connections: BTreeSet<ConnectionId>,
    /// Logs of partitions whose metadata may not be committed yet, and whether each has all that it ever
    /// acknowledged.
    ahead: BTreeMap<Partition, (LogId, bool)>,
    /// Partitions that come to this core, and when to look whether there is room for them.
    arriving: BTreeMap<Partition, u64>,
    /// Partitions whose removal is postponed, and when it was decided. `arriving` has their next look.
    leaving: BTreeMap<Partition, Timestamp>,
    /// Core 0 has it.
    pub(crate) metadata: Option<MetadataReplica>,
    /// What core 0 says once clients can connect; nobody listens for them before.
    ready_line: Option<String>,
    doubts: StartupDoubts,
    /// How many elections in doubt were logged.
    doubts_logged: u64,
    /// Records that complete a recovery. They precede the first record that this node writes as the leader.
    takeover: Vec<MetadataRecord>,
}

impl Member {
    /// A core of a process that has just recovered its logs.
    #[must_use]
    pub fn new(
        replicator: Replicator,
        metadata: Option<MetadataReplica>,
        ahead: BTreeMap<Partition, (LogId, bool)>,
        ready_line: Option<String>,
    ) -> Member {
        Member {
            replicator,
            effects: VecDeque::new(),
            is_heeding: false,
            connections: BTreeSet::new(),
            ahead,
            arriving: BTreeMap::new(),
            leaving: BTreeMap::new(),
            metadata,
            ready_line,
            doubts: StartupDoubts::default(),
            doubts_logged: 0,
            takeover: Vec::new(),
        }
    }

    /// Whether this core knows what it may promise: then it serves clients.
    #[must_use]
    pub fn has_joined(&self) -> bool {
        self.replicator.member().is_some()
    }

    /// A connection to another node has come about.
    pub(crate) fn add_connection(&mut self, connection: ConnectionId) {
        self.connections.insert(connection);
    }

    /// It is gone, or another core's.
    pub(crate) fn remove_connection(&mut self, connection: ConnectionId) -> bool {
        self.connections.remove(&connection)
    }

    /// When [`Shard::tick_cluster`] has something to do.
    #[must_use]
    pub(crate) fn deadline_ns(&self) -> Option<u64> {
        let metadata = self.metadata.as_ref();
        let metadata_ns = metadata.and_then(MetadataReplica::deadline_ns);
        let replicator_ns = self.replicator.deadline_ns();
        let arriving_ns = self.arriving.values().min().copied();
        let deadlines = [metadata_ns, replicator_ns, arriving_ns];
        deadlines.into_iter().flatten().min()
    }
}

fn report_ailment(ailment: Option<HealthCondition>) {
    match ailment.map(HealthCondition::words) {
        Some(because) => tracing::warn!(
            because,
            "this node is unhealthy and asks the controller \
            to move its leaderships"
        ),
        None => tracing::info!("this node is healthy and can lead again"),
    }
}

impl Shard {
    /// Whether a connection is one to another node.
    pub(crate) fn is_of_peer(&self, connection: ConnectionId) -> bool {
        let member = self.member.as_ref();
        member.is_some_and(|it| it.connections.contains(&connection))
    }

    /// Has the replicator do something, and does what follows. `None` on a node alone, and on one that
    /// brings its logs to rest.
    pub(crate) fn replicate<R>(
        &mut self,
        now: Now,
        out: &mut Outbox<Message>,
        ask: impl FnOnce(&mut Replicator, &mut Step<'_, Message>) -> R,
    ) -> Option<R> {
        if !self.stop.takes_part() {
            return None;
        }
        let member = self.member.as_mut()?;
        let applied = member.metadata.as_ref().map(MetadataReplica::settled);
        let mut step = Step {
            now,
            store: &mut self.core.store,
            cluster: &self.core.image.cluster,
            applied: applied.unwrap_or_default(),
            out,
            effects: &mut member.effects,
        };
        let done = ask(&mut member.replicator, &mut step);
        if !std::mem::replace(&mut member.is_heeding, true) {
            self.heed_all(now, out);
        }
        Some(done)
    }

    fn member_mut(&mut self) -> &mut Member {
        let member = self.member.as_mut();
        member.expect("only a member of a cluster hears of this")
    }

    fn heed_all(&mut self, now: Now, out: &mut Outbox<Message>) {
        while let Some(effect) = self.member_mut().effects.pop_front() {
            if !self.is_dropped(effect.log()) {
                self.replicate(now, out, |replicator, step| {
                    replicator.observe(step, &effect)
                });
                self.heed(now, effect, out);
            }
        }
        self.member_mut().is_heeding = false;
        let core = self.core.id.0;
        self.core
            .cluster_view()
            .tell_changes(|node, is_there| match is_there {
                true => tracing::info!(node = node.0, core, "node reached"),
                false => tracing::warn!(node = node.0, core, "node lost"),
            });
        match self.member_mut().replicator.state() {
            Some(MemberState::Replaced) => out.fatal(
                "highwater: another process has joined the cluster as this node; exiting".into(),
            ),
            Some(MemberState::Removed) => out.fatal(
                "highwater: this node was removed from its cluster; if it is restarted, it joins \
                 again"
                    .into(),
            ),
            Some(MemberState::Refused(why)) => {
                out.fatal(format!("highwater: the cluster rejected this node: {why}"));
            }
            Some(MemberState::Joined(_)) => {
                // Other cores were sent the registration before: they have joined when a client comes.
                if let Some(line) = self.member_mut().ready_line.take() {
                    out.listen();
                    out.report(line);
                }
            }
            Some(MemberState::Joining) | None => {}
        }
    }

    fn heed(&mut self, now: Now, effect: Effect, out: &mut Outbox<Message>) {
        match effect {
            Effect::Store(event) => self.heed_event(now, event, out),
            Effect::Replica(log, Notice::Leads(_)) => self.begin_to_lead(now, log, out),
            Effect::Replica(log, Notice::Pauses(_)) => self.pause_leading(now, log, out),
            Effect::Replica(log, Notice::Resigns(_)) => self.cease_to_lead(now, log, out),
            Effect::Down(nodes) => self.core.cluster_view().down = nodes,
            Effect::Health(ailment) => report_ailment(ailment),
            Effect::Replica(log, Notice::Confirmed) => {
                if let Tenant::Offsets(partition) = self.core.logs[log].tenant {
                    self.groups.confirmed(&mut self.core, now, partition, out);
                }
            }
            Effect::Isolated(is_isolated) => self.isolate(now, is_isolated, out),
            Effect::Answered(node, question) => {
                self.awaited.answered(node, question);
            }
            Effect::InSync(node, is_in_sync) => {
                self.core.cluster_view().note_in_sync(node, is_in_sync);
            }
            Effect::VotersAre(voters) => self.note_metadata_voters(&voters),
            Effect::Persist(state) => {
                let Shard { member, core, .. } = self;
                let metadata = member.as_mut().and_then(|it| it.metadata.as_mut());
                let metadata = metadata.expect("core 0 votes");
                metadata.states.write(&mut core.store, state);
            }
            Effect::Write(record) => {
                let member = self.member_mut();
                let metadata = member.metadata.as_mut();
                let metadata = metadata.expect("core 0 writes the metadata");
                metadata.to_write.extend(member.takeover.drain(..));
                metadata.to_write.push_back((&record).into());
            }
            Effect::Replica(log, Notice::Conflict { leader, at }) => {
                let partition = self.core.store.key(log);
                tracing::error!(?partition, leader = leader.node.0, %at,
                    "the leader of a partition lacks records that are committed here: this replica does \
                     not follow it; its data directory or the leader's is an old copy");
            }
            Effect::Replica(..) | Effect::Fence(_) | Effect::ResendReports => {}
            Effect::Rejected(rejection) => peer_input::log_rejection(&rejection),
            Effect::CorruptionReported { log, node, offset } => {
                peer_input::log_corruption_report(self.core.store.key(log), node, offset);
            }
            Effect::Unrepairable(log) => self.halt_damaged(log, out),
            Effect::LostProducers(log) => self.warn_of_lost_producers(log),
            Effect::RepairRejected {
                log,
                node,
                from,
                why,
            } => self.refuse_repair(log, (node, from), why),
            Effect::Reached(node) => {
                self.core.cluster_view().reach(node);
                self.send_changes(now, out);
            }
            Effect::Lost(node) => {
                self.core.cluster_view().lose(now, node);
                if !self.core.is_isolated() {
                    self.awaited.expect(now);
                }
                self.lose_calls(now, node, out);
            }
            Effect::Request { from, ticket, body } => {
                self.serve_request(now, (from, ticket), &body, out);
            }
            Effect::Reply { ticket, body } => self.take_reply(now, ticket, &body, out),
            Effect::PeerRejected(why) => tracing::warn!(%why, "a node was rejected"),
        }
    }

    /// The core runs: its logs become replicas, and the metadata log goes on where its recovery ended.
    pub(crate) fn begin_membership(&mut self, now: Now, out: &mut Outbox<Message>) {
        let topics: Vec<Topic> = self.core.image.topics_by_name().cloned().collect();
        for topic in &topics {
            let entry = self.core.table.by_id(topic.id).cloned();
            let entry = entry.expect("the table has the topics of the image");
            let opened: Vec<(u32, LogId)> = entry.local_logs().collect();
            if is_internal(&topic.name) {
                self.groups.host(&mut self.core, topic.partitions, &opened);
            }
            for (partition, log) in opened {
                let vouches = !self.core.logs[log].is_unvouched;
                self.become_replica(now, topic.partition(partition), (log, vouches), out);
                self.follow_move(now, now.wall_ms, topic.partition(partition), out);
            }
        }
        self.follow_metadata(now, out);
    }

    pub(crate) fn become_replica(
        &mut self,
        now: Now,
        partition: Partition,
        (log, vouches): (LogId, bool),
        out: &mut Outbox<Message>,
    ) {
        if !mutant("B20") {
            let first_kept = self.core.image.first_kept(partition);
            self.core.keep_from(log, first_kept);
        }
        self.replicate(now, out, |replicator, step| {
            replicator.open(step, partition, log, vouches);
        });
    }

    /// The log of a partition that the metadata has from now on: recovered at the start, or new.
    pub(crate) fn log_of_new(&mut self, topic: &Topic, partition: u32) -> (LogId, bool) {
        let ahead = &mut self.member_mut().ahead;
        ahead
            .remove(&topic.partition(partition))
            .unwrap_or_else(|| {
                let spec = partition_spec(topic, partition, Quorum::OfSeveral);
                let log = self.core.store.create(spec);
                self.doubt_new_log(log);
                (log, true)
            })
    }

    /// A frame of another node.
    pub(crate) fn peer_frame(
        &mut self,
        now: Now,
        connection: ConnectionId,
        frame: &Frame<'_>,
        out: &mut Outbox<Message>,
    ) -> FrameVerdict {
        let verdict = self.replicate(now, out, |replicator, step| {
            replicator.receive(step, connection, frame.bytes())
        });
        let verdict = verdict.unwrap_or(FrameVerdict::Pause);
        if verdict == FrameVerdict::Defer {
            // It is for another core, and on its way there.
            self.member_mut().remove_connection(connection);
        }
        verdict
    }

    /// Another core has something for this one's part of the replicator.
    pub(crate) fn replicator_mail(&mut self, now: Now, mail: Mail, out: &mut Outbox<Message>) {
        self.replicate(now, out, |replicator, step| replicator.mail(step, mail));
    }

    /// The store, to look at.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.core.store
    }

    /// Reads everything once more, as when an operator asks for it at this time.
    pub fn scrub(&mut self, wanted_ms: Timestamp) {
        self.core.store.request_scrub(wanted_ms);
    }

    /// How many replicas of a topic this core shows to clients as not in sync; `None` when it does not know
    /// the topic.
    #[must_use]
    pub fn replicas_out_of_sync(&self, topic: &str) -> Option<usize> {
        self.core.replicas_out_of_sync(topic)
    }

    /// Bytes of batches that consumers have read here of partitions that other nodes lead.
    #[must_use]
    pub fn follower_bytes_out(&self) -> u64 {
        self.core.meters.follower_bytes_out
    }

    /// Who has a partition and who leads it, by the metadata that this core has applied.
    #[must_use]
    pub fn assignment(&self, partition: Partition) -> Option<&Assignment> {
        self.core.image.cluster.partition(partition)
    }

    /// The partitions that have a replica on this core.
    #[must_use]
    pub fn replicated_logs(&self) -> Vec<(Partition, LogId)> {
        let mut logs = Vec::new();
        for topic in self.core.image.topics_by_name() {
            let entry = self.core.table.by_id(topic.id);
            let here = entry.into_iter().flat_map(|entry| entry.local_logs());
            logs.extend(here.map(|(partition, log)| (topic.partition(partition), log)));
        }
        logs
    }

    /// What this core is to its cluster, in words.
    #[must_use]
    pub fn describe_membership(&self) -> String {
        let Some(member) = &self.member else {
            return "alone".to_owned();
        };
        let leadership = |(partition, log): (Partition, LogId)| {
            let replicas = self.core.image.cluster.partition(partition);
            let epoch = replicas.map(|it| (it.epoch, it.leader));
            format!(
                "{} {epoch:?} {:?}",
                partition.1.0, self.core.logs[log].leadership
            )
        };
        let logs = self.replicated_logs().into_iter().map(leadership);
        let (joined, control) = (member.replicator.member(), member.replicator.control());
        format!(
            "{joined:?}, {}\n  {:?}\n  {control:?}",
            logs.collect::<Vec<_>>().join("; "),
            member.replicator.replicas()
        )
    }

    /// Time has passed.
    pub(crate) fn tick_cluster(&mut self, now: Now, out: &mut Outbox<Message>) {
        if self.member.is_none() {
            return;
        }
        self.core.cluster_view().tick(now);
        self.replicate(now, out, |replicator, step| replicator.tick(step));
        self.log_elections_in_doubt();
        self.tick_metadata(now, out);
        self.look_at_arriving(now, out);
    }

    /// The turn ends: what was appended in it goes to followers, and every other node gets what is for it.
    pub(crate) fn end_cluster_turn(&mut self, now: Now, out: &mut Outbox<Message>) {
        if self.member.is_none() {
            return;
        }
        self.write_metadata_records(now);
        self.leave_office(now, out);
        self.request_deletions(now, out);
        for log in std::mem::take(&mut self.core.appended) {
            self.member_mut().replicator.appended(log);
        }
        self.answer_change(now, out);
        if self.decides() {
            self.drive_controller(now, out);
        }
        self.shorten_metadata(now);
        self.note_copy(now);
        for log in self.groups.begin_to_confirm() {
            self.replicate(now, out, |replicator, step| replicator.confirm(step, log));
        }
        self.ask_others(now, out);
        self.replicate(now, out, |replicator, step| replicator.end_turn(step));
        self.replicate(now, out, |replicator, step| replicator.send_frames(step));
        self.answer_awaiting(now, out);
    }

    /// What clients delete goes into the metadata.
    fn request_deletions(&mut self, now: Now, out: &mut Outbox<Message>) {
        let partitions = self.queries.take_deletions();
        if !partitions.is_empty() {
            let pending = PendingChange::Deletions(partitions.clone());
            self.request_change(now, pending, Change::DeleteRecords { partitions }, out);
        }
    }
}
