//! The replicas of one core, by the logs that they decide about.
//!
//! What a replica says is done before it is asked again, so it always sees its log as it is. A leader's
//! followers get more at the end of a turn, once for everything that has happened in it.

pub(crate) mod batches;
mod catch_up;
mod invariants;
mod narrow_window;
mod receiving;
mod reset;
mod sending;
pub(crate) mod throttle;
mod windows;

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, VecDeque};

use highwater_base::mutants::mutant;
use highwater_base::time::earliest;
use highwater_base::{Epoch, NodeId, Now, Offset};
use highwater_consensus::{Assignment, Incarnation, Log, Output, Quorum, Replica};
use highwater_store::{LogId, Store, StoreEvent};

use crate::effect::Effect;
use crate::outbox::{Outbox, Sent, ToSend};
use crate::replicas::catch_up::CatchUp;
use crate::replicas::throttle::{Limits, Throttle};
use reset::{ExportBudget, Reset};
use windows::Windows;

/// Replicas whose timers fire in one turn; the others wait for the next one.
const WAKES_PER_TURN: usize = 64;

#[derive(Debug)]
struct Entry {
    replica: Replica,
    /// Its followers may get more.
    has_news: bool,
    /// When it is looked at, if it is: not later than it wants to be.
    wakes_at_ns: Option<u64>,
    /// It is in the line of those without room.
    is_out_of_memory: bool,
    /// While it is reset with its leader's producer state, or waits for that.
    reset: Option<Box<Reset>>,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Replicas {
    /// By the number of the log.
    entries: Vec<Option<Entry>>,
    /// Logs with news for followers.
    with_news: Vec<LogId>,
    /// When replicas are looked at. Those that were put off meanwhile are in it with both times.
    wakes: BinaryHeap<Reverse<(u64, LogId)>>,
    /// Logs for whose batches there was no memory. One of them asks for them again whenever something has
    /// become durable on this core.
    out_of_memory: VecDeque<LogId>,
    throttle: Throttle,
    catch_up: CatchUp,
    export_budget: ExportBudget,
    /// Of the replica that is being asked; empty otherwise.
    outputs: Vec<Output>,
    pub(crate) windows: Windows,
    /// The replicas that [`Replica::is_out_of_sync`].
    pub(crate) behind: BTreeSet<LogId>,
    /// This node has no contact with the controller: see [`Replica::check_quorum`].
    pub(crate) is_detached: bool,
}

fn view(store: &Store, log: LogId) -> Log<'_> {
    Log {
        first: store.first_offset(log),
        start: store.log_start(log),
        committed: store.committed_end(log),
        durable: store.durable_end(log),
        intact: store.intact_end(log),
        end: store.log_end(log),
        epochs: store.epochs(log),
    }
}

impl Replicas {
    /// Replicas that have at most `window_bytes` on their way to each node.
    pub(crate) fn with_window(window_bytes: usize) -> Replicas {
        Replicas {
            windows: Windows::new(window_bytes),
            ..Replicas::default()
        }
    }

    /// A log that was recovered or created is a replica of this node from now on. `promised` is the epoch
    /// that the metadata had when the node had registered; `is_complete` as recovery reports it.
    pub fn add(
        &mut self,
        store: &Store,
        log: LogId,
        me: Incarnation,
        promised: Epoch,
        is_complete: bool,
    ) {
        let mut replica = Replica::new(me, promised, &view(store, log), is_complete);
        if store.is_tail_in_doubt(log) {
            replica.doubt_tail();
        }
        self.behind.insert(log);
        *highwater_store::log_table::entry(&mut self.entries, log) = Some(Entry {
            replica,
            has_news: false,
            wakes_at_ns: None,
            is_out_of_memory: false,
            reset: None,
        });
    }

    /// The log is gone.
    pub fn remove(&mut self, log: LogId) {
        self.entries.get_mut(log.0 as usize).and_then(Option::take);
        self.behind.remove(&log);
    }

    /// Whether some replica is out of sync.
    #[must_use]
    pub fn are_behind(&self) -> bool {
        !self.behind.is_empty()
    }

    /// Whether [`Replica::is_led`] holds of all.
    #[must_use]
    pub fn are_led(&self) -> bool {
        self.entries.iter().flatten().all(|it| it.replica.is_led())
    }

    fn entry(&mut self, log: LogId) -> Option<&mut Entry> {
        self.entries.get_mut(log.0 as usize)?.as_mut()
    }

    /// The epoch in which this node leads a log.
    #[must_use]
    pub fn leads(&self, log: LogId) -> Option<Epoch> {
        self.replica(log)?.leads()
    }

    /// The epoch in which this node leads or follows in a log.
    pub(crate) fn epoch(&self, log: LogId) -> Option<Epoch> {
        self.replica(log)?.epoch()
    }

    /// Whether a log is led here, and every follower that can be reached knows that it is committed up to
    /// there.
    #[must_use]
    pub fn is_known_everywhere(&self, log: LogId, upto: Offset) -> bool {
        let replica = self.replica(log);
        replica.is_some_and(|replica| replica.is_known_everywhere(upto))
    }

    /// The same of every voter.
    #[must_use]
    pub fn is_known_to_voters(&self, log: LogId, upto: Offset) -> bool {
        let replica = self.replica(log);
        replica.is_some_and(|replica| replica.is_known_to_voters(upto))
    }

    /// As [`Replica::is_settled`].
    #[must_use]
    pub fn is_settled(&self, store: &Store, log: LogId) -> bool {
        let replica = self.replica(log);
        replica.is_some_and(|replica| replica.is_settled(&view(store, log)))
    }

    /// As [`Replica::follower_ends`].
    #[must_use]
    pub fn follower_ends(&self, log: LogId) -> Vec<(NodeId, Option<Offset>)> {
        let replica = self.replica(log);
        replica.map_or_else(Vec::new, |replica| replica.follower_ends().collect())
    }

    /// The base of a follower's generation was committed, which a new leader may not know. If it has
    /// a hole below it, it can neither commit anything nor copy that generation until it learns this.
    pub fn commit_base(
        &self,
        store: &mut Store,
        (log, node): (LogId, NodeId),
        (epoch, base): (Epoch, Offset),
        out: &mut Outbox,
    ) {
        if self.leads(log) != Some(epoch) || base <= store.committed_end(log) {
            return;
        }
        let mut ends = self.follower_ends(log).into_iter();
        if ends.any(|(follower, end)| follower == node && end >= Some(base)) && !mutant("K24") {
            store.commit(log, base, &mut out.events);
            out.effects.extend(out.events.drain(..).map(Effect::Store));
        }
    }

    /// As [`Replica::can_lead`].
    #[must_use]
    pub fn can_lead(&self, log: LogId) -> bool {
        let replica = self.replica(log);
        replica.is_some_and(|replica| replica.can_lead())
    }

    /// Whether consumers may read a log here though another node leads it.
    #[must_use]
    pub fn may_be_read(&self, log: LogId) -> bool {
        let replica = self.replica(log);
        replica.is_some_and(|replica| replica.may_be_read())
    }

    /// Whether a log is led here, and consumers may read it from `offset` on at another node.
    #[must_use]
    pub fn may_be_read_at(&self, log: LogId, node: NodeId, offset: Offset) -> bool {
        let replica = self.replica(log);
        replica.is_some_and(|replica| replica.may_be_read_at(node, offset))
    }

    /// They do.
    pub fn is_read_at(&mut self, log: LogId, node: NodeId) {
        if let Some(entry) = self.entry(log) {
            entry.replica.is_read_at(node);
        }
    }

    /// An operator bounds how fast replicas that come to other nodes are filled.
    pub fn limit(&mut self, limits: Limits) {
        for log in self.throttle.limit(limits) {
            self.appended(log);
        }
    }

    fn replica(&self, log: LogId) -> Option<&Replica> {
        let entry = self.entries.get(log.0 as usize)?.as_ref()?;
        Some(&entry.replica)
    }

    /// Asks a replica, and does what it says.
    fn step(
        &mut self,
        store: &mut Store,
        log: LogId,
        out: &mut Outbox,
        ask: impl FnOnce(&mut Replica, &Log<'_>, &mut Vec<Output>),
    ) {
        let Some(Some(entry)) = self.entries.get_mut(log.0 as usize) else {
            return;
        };
        let replica = &mut entry.replica;
        let (was_verified, was_behind) = (replica.is_verified(), replica.is_out_of_sync());
        ask(replica, &view(store, log), &mut self.outputs);
        if self.is_detached {
            replica.check_quorum(true, &mut self.outputs);
        }
        if replica.is_verified() && !was_verified {
            store.vouch(log);
        }
        match (was_behind, replica.is_out_of_sync()) {
            (false, true) => drop(self.behind.insert(log)),
            (true, false) => drop(self.behind.remove(&log)),
            (false, false) | (true, true) => {}
        }
        let leads = replica.leads().is_some();
        let mut failure = None;
        for output in self.outputs.drain(..) {
            failure = failure.or(carry_out(store, log, &mut entry.reset, output, out).err());
        }
        if let Some(reason) = failure {
            return self.reject_truncation(store, log, reason, out);
        }
        if leads {
            self.appended(log);
        }
        self.plan_wake(store, log);
    }

    /// Sees to it that a replica is looked at when it wants to be.
    fn plan_wake(&mut self, store: &Store, log: LogId) {
        let Some(Some(entry)) = self.entries.get_mut(log.0 as usize) else {
            return;
        };
        if let Some(at_ns) = entry.replica.deadline_ns(&view(store, log))
            && entry
                .wakes_at_ns
                .is_none_or(|planned_ns| at_ns < planned_ns)
        {
            entry.wakes_at_ns = Some(at_ns);
            self.wakes.push(Reverse((at_ns, log)));
        }
    }

    /// The metadata says who leads a log. Every one is assigned again when there is another controller.
    pub fn assign(
        &mut self,
        now: Now,
        store: &mut Store,
        log: LogId,
        assignment: &Assignment,
        out: &mut Outbox,
    ) {
        self.step(store, log, out, |replica, log, outputs| {
            replica.assign(now.monotonic_ns, log, assignment, outputs);
        });
    }

    /// Nobody of an earlier epoch is followed any more.
    pub fn promise(&mut self, store: &mut Store, log: LogId, epoch: Epoch, out: &mut Outbox) {
        self.step(store, log, out, |replica, _, outputs| {
            replica.promise(epoch, outputs);
        });
    }

    /// Other nodes keep the metadata log, which is this one.
    pub fn change_metadata_voters(
        &mut self,
        store: &mut Store,
        log: LogId,
        quorum: Quorum,
        out: &mut Outbox,
    ) {
        self.step(store, log, out, |replica, log, outputs| {
            replica.change_metadata_voters(log, quorum, outputs);
        });
    }

    /// This node does not lead a log any more, and somebody else has to.
    pub fn resign(&mut self, store: &mut Store, log: LogId, out: &mut Outbox) {
        self.step(store, log, out, |replica, _, outputs| {
            replica.resign(outputs);
        });
    }

    /// The preferred replica is to lead after this epoch, if this node leads in it.
    pub fn transfer_leadership(
        &mut self,
        now: Now,
        store: &mut Store,
        log: LogId,
        epoch: Epoch,
        out: &mut Outbox,
    ) {
        self.step(store, log, out, |replica, log, outputs| {
            replica.transfer_leadership(now.monotonic_ns, log, epoch, outputs);
        });
    }

    /// Asks whether there is a later leader of a log than this node; `Notice::Confirmed` when there is
    /// none.
    pub fn confirm(&mut self, store: &mut Store, log: LogId, out: &mut Outbox) {
        self.step(store, log, out, |replica, _, outputs| {
            replica.confirm(outputs);
        });
    }

    /// The controller looks for a leader of a later epoch.
    pub fn fence(
        &mut self,
        store: &mut Store,
        log: LogId,
        (epoch, version): (Epoch, u32),
        out: &mut Outbox,
    ) {
        self.step(store, log, out, |replica, log, outputs| {
            replica.fence(log, (epoch, version), outputs);
        });
    }

    /// The core of another node that has a replica of the log, if that node has one, can be reached.
    pub fn peer_up(
        &mut self,
        now: Now,
        store: &mut Store,
        log: LogId,
        peer: Incarnation,
        out: &mut Outbox,
    ) {
        self.step(store, log, out, |replica, log, outputs| {
            replica.peer_up(now.monotonic_ns, log, peer, outputs);
        });
    }

    /// It cannot be reached any more.
    pub fn peer_down(&mut self, store: &Store, log: LogId, node: NodeId) {
        if let Some(Some(entry)) = self.entries.get_mut(log.0 as usize) {
            entry.replica.peer_down(node);
            self.behind
                .extend(entry.replica.is_out_of_sync().then_some(log));
            self.plan_wake(store, log);
        }
    }

    /// Suspends or resumes a leader after its followers or the contact with the controller have changed.
    pub(crate) fn check_quorum(&mut self, store: &mut Store, log: LogId, out: &mut Outbox) {
        let is_detached = self.is_detached;
        if is_detached || self.replica(log).is_some_and(Replica::is_suspended) {
            self.step(store, log, out, |replica, _, outputs| {
                replica.check_quorum(is_detached, outputs)
            });
        }
    }

    /// The host has appended to a log that this node leads.
    pub fn appended(&mut self, log: LogId) {
        if let Some(entry) = self.entry(log)
            && !std::mem::replace(&mut entry.has_news, true)
        {
            self.with_news.push(log);
        }
    }

    /// Something has happened to a log.
    pub fn handle(&mut self, store: &mut Store, event: &StoreEvent, out: &mut Outbox) {
        match *event {
            StoreEvent::Advanced { log, .. } => {
                self.step(store, log, out, Replica::persisted);
                self.offer_memory(store, out);
            }
            // It has less than it had, or more.
            StoreEvent::Damaged { log, .. } | StoreEvent::Repaired { log, .. } => {
                self.step(store, log, out, Replica::persisted);
            }
            StoreEvent::EpochBegun { log, epoch } => {
                self.step(store, log, out, |replica, log, outputs| {
                    replica.epoch_begun(log, epoch, outputs);
                });
            }
            StoreEvent::Truncated { log, .. } => self.truncated(store, log, out),
            StoreEvent::Located { log } => self.appended(log),
            // A leader tells its followers, also when nothing is appended any more.
            StoreEvent::LogStart { log, .. } if !mutant("P48") => {
                // A hole may have gone with the deleted records.
                if !mutant("P49") {
                    self.step(store, log, out, Replica::persisted);
                }
                self.plan_wake(store, log);
            }
            _ => {}
        }
    }

    /// Does what is due.
    pub fn tick(&mut self, now: Now, store: &mut Store, out: &mut Outbox) {
        while let Some(log) = self.throttle.take_due(now) {
            self.appended(log);
        }
        for _ in 0..WAKES_PER_TURN {
            let Some(Reverse((at_ns, log))) =
                self.wakes.peek().copied().filter(|it| now.reached(it.0.0))
            else {
                return;
            };
            self.wakes.pop();
            let entry = self
                .entries
                .get_mut(log.0 as usize)
                .and_then(Option::as_mut);
            let Some(entry) = entry.filter(|entry| entry.wakes_at_ns == Some(at_ns)) else {
                continue;
            };
            entry.wakes_at_ns = None;
            for (node, since_ns) in self.windows.backlogs() {
                entry.replica.hold_probe(now.monotonic_ns, node, since_ns);
            }
            let deadline_ns = entry.replica.deadline_ns(&view(store, log));
            match deadline_ns.is_some_and(|at_ns| now.reached(at_ns)) {
                true => self.step(store, log, out, |replica, log, outputs| {
                    replica.tick(now.monotonic_ns, log, outputs);
                }),
                // Something has happened since that puts it off.
                false => self.plan_wake(store, log),
            }
        }
    }

    /// Whether [`Replicas::tick`] has left timers that are due.
    pub(crate) fn has_due_wakes(&self, now: Now) -> bool {
        self.wakes.peek().is_some_and(|it| now.reached(it.0.0))
    }

    /// When [`Replicas::tick`] may have something to do.
    #[must_use]
    pub fn deadline_ns(&self) -> Option<u64> {
        let wakes_at_ns = self.wakes.peek().map(|Reverse((at_ns, _))| *at_ns);
        let all = [
            wakes_at_ns,
            self.throttle.deadline_ns(),
            self.catch_up.deadline_ns(),
        ];
        earliest(all)
    }
}

/// Fails if the output is a truncation or reset that the store rejects.
fn carry_out(
    store: &mut Store,
    log: LogId,
    reset: &mut Option<Box<Reset>>,
    output: Output,
    out: &mut Outbox,
) -> Result<(), &'static str> {
    match output {
        Output::BeginEpoch(epoch) => store.begin_epoch(log, epoch),
        Output::Truncate { to, .. } if !store.can_truncate(log, to) => {
            return Err("its log differs from this one in the middle of a batch");
        }
        Output::Truncate { to, upto_epoch } => store.truncate(log, to, upto_epoch),
        Output::Reset { to } => reset::begin(store, log, to, reset.as_deref_mut())?,
        Output::Commit(upto) => {
            store.commit(log, upto, &mut out.events);
            out.effects.extend(out.events.drain(..).map(Effect::Store));
        }
        Output::Send(to, message) => {
            let sent = Sent::Message(message);
            out.to_send.push(ToSend { to, log, sent });
        }
        Output::Notice(notice) => out.effects.push(Effect::Replica(log, notice)),
    }
    Ok(())
}
