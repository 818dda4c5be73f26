//! The steps of a shard: every input of the reactor, of other cores and of the store, and what it leads
//! to. What happens then is in the part or file named there.

use std::net::SocketAddr;

use highwater_base::disk::{DiskCompletion, DiskError, FileId};
use highwater_base::mutants::mutant;
use highwater_base::{CoreId, Now, Offset};
use highwater_groups::OFFSETS_TOPIC;
use highwater_meta::change::Origin;
use highwater_port::{
    CloseReason, ConnectError, ConnectionClass, ConnectionId, ConnectionInfo, CoreGauges, Frame,
    FrameVerdict, Outbox, Service, UserSignal,
};
use highwater_store::{Hole, LogId, StoreEvent};
use highwater_wire::ApiKey;

use crate::admission::Admission;
use crate::cluster::Member;
use crate::connection::Connection;
use crate::fetch::damage::report_damage;
use crate::fetch::nearest::find_sources_for;
use crate::groups::host::AcceptedLoss;
use crate::message::{Message, QueryResult};
use crate::produce::waiting::Stored;
use crate::query::pending::PendingRead;
use crate::shard::core::Tenant;
use crate::shard::{Shard, Stop};
use crate::slab::Key;

/// How long a core that could stop waits for what other cores owe its clients.
const STOP_WAIT_MS: u64 = 500;

impl Service for Shard {
    type Message = Message;

    fn on_start(&mut self, now: Now, out: &mut Outbox<Message>) {
        self.core.store.take_attached(out.disk());
        self.core.announce_offline(out);
        if self.member.is_some() {
            self.begin_membership(now, out);
        } else if let Some(entry) = self.core.table.by_name(OFFSETS_TOPIC).cloned() {
            let opened: Vec<(u32, LogId)> = entry.local_logs().collect();
            let (groups, partitions) = (&mut self.groups, entry.partitions());
            groups.open_logs(&mut self.core, now, partitions, &opened, out);
        }
    }

    fn on_connection(
        &mut self,
        now: Now,
        connection: ConnectionId,
        info: &ConnectionInfo,
        _out: &mut Outbox<Message>,
    ) {
        if let Some(member) = self.member.as_mut().filter(|_| is_of_peer(info)) {
            member.add_connection(connection);
            member.replicator.accepted(now, connection);
            return;
        }
        tracing::debug!(core = self.core.id.0, peer = %info.peer, "connection accepted");
        let mut state = Connection::new(info.peer.ip());
        state.client.info = Some(*info);
        self.core.connections.insert(connection, state);
    }

    fn on_connected(
        &mut self,
        now: Now,
        ticket: u64,
        connected: Result<(ConnectionId, ConnectionInfo), ConnectError>,
        out: &mut Outbox<Message>,
    ) {
        let connected = connected.map(|(connection, _)| connection);
        if let (Some(member), Ok(connection)) = (&mut self.member, &connected) {
            member.add_connection(*connection);
        }
        self.replicate(now, out, |replicator, step| {
            replicator.connected(step, ticket, connected);
        });
    }

    fn on_frame(
        &mut self,
        now: Now,
        connection: ConnectionId,
        frame: &Frame<'_>,
        out: &mut Outbox<Message>,
    ) -> FrameVerdict {
        self.core.meters.input(now);
        if self.is_of_peer(connection) {
            return self.peer_frame(now, connection, frame, out);
        }
        if self.member.as_ref().is_some_and(|it| !it.has_joined()) {
            let reason = "this node has not joined its cluster yet";
            return FrameVerdict::Close(CloseReason::new(reason));
        }
        if !self.stop.takes_part() {
            // Answers under way still leave; then the sockets are shut.
            return FrameVerdict::Pause;
        }
        if (self.produces.backlog().is_full() || self.stop.holds_produces()) && is_produce(frame) {
            self.defer(connection);
            return FrameVerdict::Defer;
        }
        match self.admit(now, connection, frame, out) {
            Ok(Admission::Begun) => {}
            Ok(Admission::NotYet) => return FrameVerdict::Defer,
            Err(reason) => return FrameVerdict::Close(reason),
        }
        if self.consider_steering(now, connection, out) {
            return FrameVerdict::Pause;
        }
        if self.core.connections.pause_if_full(connection) {
            self.core.counters.pipelines_paused += 1;
            return FrameVerdict::Pause;
        }
        FrameVerdict::Continue
    }

    fn on_datagram(
        &mut self,
        now: Now,
        _from: SocketAddr,
        bytes: &[u8],
        out: &mut Outbox<Message>,
    ) {
        self.core.meters.input(now);
        self.replicate(now, out, |replicator, step| {
            replicator.receive_datagram(step, bytes)
        });
    }

    fn on_drained(&mut self, now: Now, connection: ConnectionId, _out: &mut Outbox<Message>) {
        // It may have moved to another core, or ended.
        let Some(state) = self.core.connections.get_mut(connection) else {
            return;
        };
        state.unsent = false;
        let meters = &mut self.core.meters;
        if let Some(answered_ns) = state.client.answered_ns.take() {
            let took_ns = now.monotonic_ns.saturating_sub(answered_ns);
            meters.produce_reply.record(took_ns);
        }
        if let Some(answered_ns) = state.client.fetch_answered_ns.take() {
            let took_ns = now.monotonic_ns.saturating_sub(answered_ns);
            meters.fetch_reply.record(took_ns);
        }
    }

    fn on_closed(
        &mut self,
        now: Now,
        connection: ConnectionId,
        _reason: &CloseReason,
        out: &mut Outbox<Message>,
    ) {
        self.core.meters.input(now);
        let member = self.member.as_mut();
        if member.is_some_and(|it| it.remove_connection(connection)) {
            self.replicate(now, out, |replicator, step| {
                replicator.closed(step, connection)
            });
            return;
        }
        let state = self.core.connections.remove(connection, out);
        let state = state.expect("a connection that ends was announced");
        if state.session.is_some() {
            self.core.counters.fetch_sessions -= 1;
        }
        for key in state.fetches {
            self.fetches.drop(key, out);
        }
        for key in state.group_requests {
            self.groups.drop_request(&self.core, key, out);
        }
    }

    fn on_adopted(
        &mut self,
        now: Now,
        connection: ConnectionId,
        info: &ConnectionInfo,
        message: Message,
        _out: &mut Outbox<Message>,
    ) {
        if let Some(member) = self.member.as_mut().filter(|_| is_of_peer(info)) {
            member.add_connection(connection);
            member.replicator.accepted(now, connection);
            return;
        }
        let Message::Adopt(travelling) = message else {
            unreachable!("a connection arrived with {message:?}");
        };
        let mut state = Connection::arrived(info.peer.ip(), travelling);
        if state.session.is_some() {
            self.core.counters.fetch_sessions += 1;
        }
        state.client.info = Some(*info);
        self.core.connections.insert(connection, state);
    }

    fn on_disk(&mut self, now: Now, completion: DiskCompletion, out: &mut Outbox<Message>) {
        self.core.meters.input(now);
        let store = &mut self.core.store;
        store.complete(now, completion, out.disk(), &mut self.events);
        let barrier = &mut self.core.meters.barrier;
        store.take_group_times(|took_ns| barrier.record(took_ns));
        self.handle_events(now, out);
    }

    fn on_message(&mut self, now: Now, from: CoreId, message: Message, out: &mut Outbox<Message>) {
        self.core.meters.input(now);
        self.dispatch_message(now, from, message, out);
    }

    fn on_outside(
        &mut self,
        now: Now,
        gauges: &CoreGauges,
        message: Message,
        out: &mut Outbox<Message>,
    ) {
        self.core.meters.input(now);
        let Message::Ops(question) = message else {
            unreachable!("only questions come from outside, not {message:?}");
        };
        self.answer_ops(now, gauges, question, out);
    }

    fn on_bad_range(&mut self, now: Now, file: FileId, position: u64, out: &mut Outbox<Message>) {
        self.core.meters.input(now);
        self.fetches.bad_range(&mut self.core, file, position, out);
    }

    fn on_timer(&mut self, now: Now, out: &mut Outbox<Message>) {
        self.core.meters.input(now);
        self.core.store.tick(now, out.disk(), &mut self.events);
        self.handle_events(now, out);
        self.fetches.expire(&mut self.core, now, out);
        self.produces.expire(&mut self.core, now, out);
        self.groups.tick(&mut self.core, now, out);
        self.remove_expired(now, out);
        self.unpack_on(now, out);
        self.tick_cluster(now, out);
    }

    fn next_deadline_ns(&self) -> Option<u64> {
        let leader = self.leader.as_ref();
        let member = self.member.as_ref().filter(|_| self.stop.takes_part());
        let stop = match self.stop {
            Stop::By(at_ns) | Stop::Leaving(_, at_ns) => Some(at_ns),
            Stop::Serving | Stop::Flushing | Stop::Stopped => None,
        };
        let deadlines = [
            self.fetches.next_deadline_ns(),
            self.produces.next_deadline_ns(),
            self.core.store.next_deadline_ns(),
            self.groups.next_deadline_ns(),
            leader.and_then(|leader| leader.removals.next_deadline_ns()),
            self.core.unpacking.is_waiting().then_some(0),
            stop,
            member.and_then(Member::deadline_ns),
            self.awaited.deadline_ns(),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn end_turn(&mut self, now: Now, out: &mut Outbox<Message>) {
        self.core.meters.end_turn(now);
        self.end_cluster_turn(now, out);
        self.fetches.end_turn(&mut self.core, now, out);
        self.settle_accepted_losses(now, out);
        self.queries.end_turn(out);
        self.groups.end_turn(out);
        self.core.unpacking.end_turn();
        self.core.store.end_turn(now, out.disk());
        if !self.moving.is_empty() {
            self.move_connections(out);
        }
        self.stop_if_settled(now, out);
        if !self.stop.holds_produces() {
            self.produces.end_turn(out);
        }
    }

    fn on_shutdown(&mut self, now: Now, out: &mut Outbox<Message>) {
        self.core.meters.input(now);
        if !self.begin_to_leave(now) {
            self.flush(now, out);
        }
    }

    fn on_signal(
        &mut self,
        _now: Now,
        gauges: &CoreGauges,
        signal: UserSignal,
        out: &mut Outbox<Message>,
    ) {
        match signal {
            UserSignal::Counters => {
                let counters = self.core.counters_with(&gauges.counted);
                out.mail(CoreId(0), Message::Counters(counters));
            }
        }
    }
}

fn is_of_peer(info: &ConnectionInfo) -> bool {
    info.class == ConnectionClass::Peer
}

fn is_produce(frame: &Frame<'_>) -> bool {
    frame
        .bytes()
        .starts_with(&(ApiKey::Produce as i16).to_be_bytes())
}

impl Shard {
    /// A produce request waits in its socket.
    fn defer(&mut self, id: ConnectionId) {
        self.core.counters.produces_deferred += 1;
        self.produces.defer(id);
        if let Some(connection) = self.core.connections.get_mut(id)
            && connection.client.deferred_ns.is_none()
        {
            connection.client.deferred_ns = Some(self.core.meters.now_ns);
            self.core.meters.deferrals += 1;
        }
    }

    fn handle_events(&mut self, now: Now, out: &mut Outbox<Message>) {
        let mut events = std::mem::take(&mut self.events);
        for event in events.drain(..) {
            self.handle_event(now, event, out);
        }
        self.events = events;
    }

    /// No further request is taken, and the store brings to disk what was.
    fn flush(&mut self, now: Now, out: &mut Outbox<Message>) {
        self.stop = Stop::Flushing;
        self.fetches.stop(&mut self.core, now, out);
        self.core.store.shutdown(now, out.disk());
    }

    fn handle_event(&mut self, now: Now, event: StoreEvent, out: &mut Outbox<Message>) {
        let mut event = Some(event);
        self.replicate(now, out, |_, step| {
            step.effects
                .extend(event.take().map(highwater_replication::Effect::Store))
        });
        if let Some(event) = event {
            self.heed_event(now, event, out);
        }
    }

    /// Whether something earlier in the same turn had a log dropped: who waited for it knows.
    pub(crate) fn is_dropped(&self, log: Option<LogId>) -> bool {
        log.is_some_and(|log| self.core.store.key(log).is_none())
    }

    /// What the store says, once replicas know it.
    pub(crate) fn heed_event(&mut self, now: Now, event: StoreEvent, out: &mut Outbox<Message>) {
        if self.is_dropped(event.log()) {
            return;
        }
        match event {
            StoreEvent::Advanced {
                log,
                durable,
                committed,
            } => self.advanced(now, log, Stored { durable, committed }, out),
            StoreEvent::Discarded { log, from, error } => {
                self.discarded(now, log, (from, error), out);
            }
            StoreEvent::LogStart { log, offset } => {
                let core = &mut self.core;
                if let Tenant::Offsets(partition) = core.logs[log].tenant {
                    self.groups.log_start_moved(core, partition, offset);
                }
                // In a cluster the metadata have to say so.
                if core.cluster.is_none() {
                    self.queries.log_start_moved(core, log, offset, out);
                }
                self.fetches.wake_waiters(log, out);
            }
            StoreEvent::Damaged { log, hole } => self.damaged(now, log, hole, out),
            StoreEvent::Repaired { log, .. } => self.repaired(now, log, out),
            StoreEvent::NotRepaired { log, error } => self.not_repaired(log, error),
            StoreEvent::LookupRead { lookup, result } => {
                let bytes = result.as_ref().map(|slice| slice.bytes());
                self.lookup_read(now, lookup, bytes.map_err(|error| *error), out);
            }
            StoreEvent::Located { log } => self.fetches.wake_waiters(log, out),
            StoreEvent::FileWritten { ticket, result } => {
                self.file_written(now, ticket, result, out)
            }
            // Replicas know them already.
            StoreEvent::EpochBegun { .. }
            | StoreEvent::Truncated { .. }
            | StoreEvent::Digested { .. }
            | StoreEvent::Quiet { .. } => {}
            StoreEvent::Differs { log, digest } => self.report_difference(log, digest),
            StoreEvent::DamagedHeader { path, error, .. } => {
                tracing::error!(%error, path, "a segment's header is corrupt, its batches are not");
            }
            StoreEvent::DamagedSidecar { path } => {
                tracing::warn!(%path, "replacing a corrupt file beside a segment; no record is lost");
            }
            StoreEvent::Quarantined(copy) => crate::quarantine::log_truncated(&copy.0, &copy.1),
            StoreEvent::StaysBehind { path, error } => {
                tracing::error!(%path, %error, "cannot move, write or remove a file; retrying");
            }
            StoreEvent::ShutdownComplete => {
                tracing::info!(core = self.core.id.0, "everything is on disk");
                self.stop = Stop::By(now.plus_ms(STOP_WAIT_MS));
            }
            StoreEvent::Fatal { path, error } => {
                // The state of the page or the device is unknown: go down and recover from disk.
                if !mutant("B05") {
                    out.fatal(format!(
                        "highwater: {error} on {path}; exiting, so that recovery checks the data \
                         at the next startup"
                    ));
                }
            }
        }
    }

    /// A read has ended that some part waits for.
    fn lookup_read(
        &mut self,
        now: Now,
        ticket: u64,
        bytes: Result<&[u8], DiskError>,
        out: &mut Outbox<Message>,
    ) {
        let core = &mut self.core;
        let read = core.reads.remove(Key::from_ticket(ticket));
        match read.expect("somebody waits for every read") {
            PendingRead::Time(pending) => self.queries.lookup_read(core, pending, bytes, out),
            PendingRead::Offsets(at, from) => {
                self.groups.log_read(core, now, (at, from), bytes, out)
            }
            PendingRead::Metadata => self.metadata_read(now, bytes, out),
        }
    }

    /// Records turned out to be damaged.
    fn damaged(&mut self, now: Now, log: LogId, hole: Hole, out: &mut Outbox<Message>) {
        report_damage(&self.core, log, hole);
        if let Tenant::Offsets(partition) = self.core.logs[log].tenant {
            self.groups.damaged(&mut self.core, now, partition, out);
        }
    }

    /// More of a log is stored than was: its tenant, and whoever waits for it, may know.
    fn advanced(&mut self, now: Now, log: LogId, stored: Stored, out: &mut Outbox<Message>) {
        let tenant = self.core.logs[log].tenant;
        let committed = stored.committed;
        if tenant == Tenant::Metadata {
            match self.member {
                Some(_) => self.follow_metadata(now, out),
                None => self.metadata_durable(now, committed, out),
            }
            return;
        }
        self.confirm_leadership(now, log, out);
        let core = &mut self.core;
        core.delete_unkept(log);
        self.produces.acknowledge(core, log, stored, out);
        if let Tenant::Offsets(partition) = tenant {
            let stored = match mutant("B17") {
                true => stored.durable,
                false => committed,
            };
            self.groups.durable(core, now, partition, stored, out);
        }
        self.fetches.wake_waiters(log, out);
    }

    /// What was appended to a log from an offset on is given up before it was durable.
    fn discarded(
        &mut self,
        now: Now,
        log: LogId,
        (from, error): (Offset, DiskError),
        out: &mut Outbox<Message>,
    ) {
        let tenant = self.core.logs[log].tenant;
        if tenant == Tenant::Metadata {
            self.metadata_discarded(now, (from, error), out);
            return;
        }
        tracing::warn!(%error, %from, "records were rejected before they were durable");
        let core = &mut self.core;
        self.produces.discard(core, log, (from, error), out);
        if let Tenant::Offsets(partition) = tenant {
            self.groups
                .discarded(core, now, partition, (from, error), out);
        }
    }

    /// Operators accept losses by a query; groups carry it out, and what comes of it is the reply.
    fn settle_accepted_losses(&mut self, now: Now, out: &mut Outbox<Message>) {
        let core = &mut self.core;
        for (reply_to, log) in self.queries.take_accepted_losses() {
            let tenant = core.logs[log].tenant;
            self.groups.accept_loss(core, now, reply_to, tenant, out);
        }
        for accepted in self.groups.take_accepted() {
            match accepted {
                AcceptedLoss::Trim(log, trim) => self.queries.await_log_start(log, trim),
                AcceptedLoss::Refused(reply_to, code) => {
                    let reply = QueryResult::Error(code);
                    self.queries.reply(core, reply_to, reply, out);
                }
            }
        }
    }

    fn dispatch_message(
        &mut self,
        now: Now,
        from: CoreId,
        message: Message,
        out: &mut Outbox<Message>,
    ) {
        let (core, fetches, groups) = (&mut self.core, &mut self.fetches, &mut self.groups);
        match message {
            Message::Metadata {
                first,
                records,
                decided_ms,
            } => {
                let upto = first + records.len() as u64;
                self.apply_metadata(now, decided_ms, (first, &records), out);
                out.mail(from, Message::MetadataApplied { upto });
            }
            Message::MetadataApplied { upto } => self.metadata_applied_by(now, from, upto, out),
            Message::Change { ticket, change } => {
                let (node, core) = (None, from);
                self.change_for(now, Origin { node, core, ticket }, change, out);
            }
            Message::ChangeDone { ticket, outcome } => self.change_done(now, ticket, outcome, out),
            Message::Produce {
                ticket,
                acks,
                arrived_ns,
                parts,
            } => {
                core.meters.arrived_ns = arrived_ns;
                self.produces
                    .append_for(core, now, (from, ticket, acks), &parts, out);
            }
            Message::ProduceDone { ticket, results } => {
                self.produces.settled_elsewhere(core, ticket, results, out)
            }
            Message::FetchRead { ticket, mut read } => {
                let replicator = self.member.as_mut().map(|it| &mut it.replicator);
                find_sources_for(core, replicator, &mut read);
                fetches.read_for(core, (from, ticket), &read, out);
            }
            Message::FetchData { ticket, results } => {
                fetches.read_elsewhere(core, now, (from, ticket), results, out);
            }
            Message::FetchWake { ticket } => fetches.wake(ticket),
            Message::FetchUnwatch { ticket } => fetches.unwatch(from, ticket),
            // It may be a file of another core.
            Message::BadRange { path, position } => drop(core.store.suspect(&path, position)),
            Message::Query { ticket, parts } => {
                self.queries.run_for(core, from, ticket, &parts, out);
            }
            Message::QueryDone { ticket, results } => {
                self.queries.replied(core, ticket, results, out);
            }
            Message::Groups { ticket, parts } => {
                groups.handle_for(core, now, (from, ticket), parts, out);
            }
            Message::GroupsDone { ticket, results } => groups.replied(core, ticket, results, out),
            Message::GroupsForget { ticket } => groups.forget(from, ticket),
            Message::Offline(partitions) => core.offline.learn(&partitions),
            Message::Counters(counters) => self.gather_counters(counters, out),
            Message::Replicator(mail) => self.replicator_mail(now, mail, out),
            Message::Ops(_) => unreachable!("the operations thread is no core"),
            Message::Adopt(_) => unreachable!("travelling state arrives with its connection"),
        }
    }

    /// Stops once every produce request is answered, or when other cores take too long.
    fn stop_if_settled(&mut self, now: Now, out: &mut Outbox<Message>) {
        if self.has_left(now) {
            self.flush(now, out);
        }
        if let Stop::By(by_ns) = self.stop
            && (self.produces.pending_count() == 0 || now.reached(by_ns))
        {
            self.stop = Stop::Stopped;
            tracing::info!(core = self.core.id.0, "stopped cleanly");
            out.stop();
        }
    }
}
