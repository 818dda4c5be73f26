//! Every input of a shard, and the one loop that drains its effects. `effects` routes each of them.

mod effects;
mod jobs;
mod messages;
mod stopping;
mod work;

use std::net::SocketAddr;
use std::sync::Arc;

use highwater_base::account::Accounts;
use highwater_base::disk::{DiskCompletion, FileId};
use highwater_base::time::earliest;
use highwater_base::{CoreId, Now};
use highwater_port::{
    CloseReason, ConnectError, ConnectionClass, ConnectionId, ConnectionInfo, CoreGauges,
    Diversion, Footprint, Frame, FrameVerdict, Outbox, Service, UserSignal,
};
use highwater_replication::{Effect, Replicator, Step};
use highwater_wire::ApiKey;

use crate::base::connection::Connection;
use crate::base::message::Message;
use crate::base::meters::turns::Work;
use crate::base::request::Admission;
use crate::base::shutdown::Stop;
use crate::core::freshness::excludes_connection;
use crate::owners::cluster::discovery;
use crate::owners::cluster::discovery::follow_nodes;
use crate::owners::counters::counters_with;
use crate::owners::leader_calls;
use crate::owners::logins::note_failed_handshake;
use crate::owners::offline::announce_offline;
use crate::parts::host::{Event, MetadataEvent};
use crate::parts::queues::mail::QueueMail;
use crate::policies::guards::inquiries;
use crate::shard::{Fetches, Shard, admission};

impl Service for Shard {
    type Message = Message;

    fn accounts(&self) -> Arc<Accounts> {
        Arc::clone(&self.core.connections.accounts)
    }

    fn footprint(&self, connection: ConnectionId) -> Footprint {
        let state = self.core.connections.get(connection);
        state.map(Connection::footprint).unwrap_or_default()
    }

    fn has_small_response(&self, frame: &[u8]) -> bool {
        admission::has_small_response(frame)
    }

    fn is_urgent(&self, frame: &[u8]) -> bool {
        admission::is_urgent(frame)
    }

    fn on_start(&mut self, now: Now, out: &mut Outbox<Message>) {
        // The checks below compare the metadata with this node's settings.
        self.core.image.configure_node(&self.core.node.config);

        self.core.store.take_attached(out.disk());
        announce_offline(&mut self.core, out);
        follow_nodes(&mut self.core, now);
        crate::owners::tiering::check_settings(&mut self.core);
        self.login(out).follow_metadata();
        self.policies.quotas.follow_metadata(&mut self.core, out);
        let (owners, mut cx) = self.split(now, out);
        if let Some(node) = &mut owners.metadata.node {
            node.start(&mut cx);
            owners.metadata.changes.publish_settings(&mut cx);
        }
        owners.replicas.start(&mut cx);
        cx.notify(Event::Metadata(MetadataEvent::Applied));
        owners
            .metadata
            .changes
            .create_first_user(&mut cx, &mut owners.logins.nonces);
        self.drain(now, out);
    }

    fn on_connection(
        &mut self,
        now: Now,
        connection: ConnectionId,
        info: &ConnectionInfo,
        out: &mut Outbox<Message>,
    ) {
        if let (ConnectionClass::Peer, Some(replicator)) = (info.class, &mut self.core.replicator) {
            self.owners.member.add(connection);
            replicator.accepted(now, connection);
            return self.core.certify_peer(connection, info);
        }
        tracing::debug!(core = self.core.id.0, peer = %info.peer, "connection accepted");
        let account = self.core.connections.accounts.of(info.party());
        let mut state = Connection::new(info.peer.ip(), &account);
        state.client.info = Some(*info);
        self.core.connections.insert(connection, state);
        self.login(out).greet(connection, info);
        let quotas = &mut self.policies.quotas;
        quotas.charge_address(&mut self.core, now, connection, info.peer.ip());
    }

    fn on_certificate(
        &mut self,
        connection: ConnectionId,
        subject: &str,
        names: &[String],
        out: &mut Outbox<Message>,
    ) {
        self.login(out).certify(connection, subject, names);
    }

    fn on_failed_handshake(&mut self, info: &ConnectionInfo, reason: &str) {
        note_failed_handshake(&self.core, info, reason);
    }

    fn on_connected(
        &mut self,
        now: Now,
        ticket: u64,
        connected: Result<(ConnectionId, ConnectionInfo), ConnectError>,
        out: &mut Outbox<Message>,
    ) {
        let made = connected.as_ref().ok().copied();
        let connected = connected.map(|(connection, _)| connection);
        if let Ok(connection) = &connected {
            self.owners.member.add(*connection);
        }
        self.replicate(now, out, |replicator, step| {
            replicator.connected(step, ticket, connected);
        });
        if let Some((connection, info)) = made {
            self.core.certify_peer(connection, &info);
        }
    }

    fn on_frame(
        &mut self,
        now: Now,
        connection: ConnectionId,
        frame: &Frame<'_>,
        out: &mut Outbox<Message>,
    ) -> FrameVerdict {
        if self.owners.member.has(connection) {
            self.begin(now, Work::Replication);
            let (owners, mut cx) = self.split(now, out);
            let verdict = owners.member.receive(&mut cx, connection, frame);
            self.drain(now, out);
            return verdict;
        }
        self.begin(now, work::of_request(frame));
        if self.core.is_joining() {
            let reason = "this node has not joined its cluster yet";
            return FrameVerdict::Close(CloseReason::new(reason));
        }
        if self.core.is_isolated() && excludes_connection(&self.core, connection) {
            return FrameVerdict::Close(CloseReason::new(highwater_ops::access::CUT_OFF));
        }
        if !self.core.stop.is_active() {
            // Answers under way still leave; then the sockets are shut.
            return FrameVerdict::Pause;
        }
        let bytes = frame.bytes().len();
        if (self.produces.must_wait(&self.core, connection, bytes)
            || self.core.stop.holds_produces())
            && is_produce(frame)
        {
            self.defer(connection, bytes);
            return FrameVerdict::Defer;
        }
        match self.admit(now, connection, frame, out) {
            Ok(Admission::Begun) => {}
            Ok(Admission::NotYet) => return FrameVerdict::Defer,
            Err(reason) => return FrameVerdict::Close(reason),
        }
        if self.steering.consider(&mut self.core, connection) {
            self.split(now, out)
                .1
                .fetch(|all, cx| all.complete_all_early(cx, connection));
            return FrameVerdict::Pause;
        }
        if self.core.connections.pause_if_full(connection) {
            self.core.counters.pipelines_paused += 1;
            return FrameVerdict::Pause;
        }
        FrameVerdict::Continue
    }

    fn on_datagram(&mut self, now: Now, from: SocketAddr, bytes: &[u8], out: &mut Outbox<Message>) {
        self.begin(now, Work::Replication);
        if let Some(message) = highwater_gossip::discovery::Message::decode(bytes) {
            let (owners, mut cx) = self.split(now, out);
            return discovery::receive(
                &mut cx,
                owners.metadata.node().balancing.as_deref_mut(),
                from,
                message,
            );
        }
        self.replicate(now, out, |replicator, step| {
            replicator.receive_datagram(step, bytes)
        });
    }

    fn on_resolved(
        &mut self,
        now: Now,
        name: &str,
        addresses: &[SocketAddr],
        out: &mut Outbox<Message>,
    ) {
        self.core
            .replicator_mut()
            .links()
            .resolved(now, name, addresses);
        let (owners, mut cx) = self.split(now, out);
        owners.member.beacons.resolved(&mut cx, name, addresses);
    }

    fn divert(&mut self, now: Now, id: ConnectionId, head: &[u8], len: usize) -> Option<Diversion> {
        let core = &mut self.core;
        match self.owners.member.has(id) {
            true => core
                .replicator
                .as_mut()?
                .divert(&mut core.store, id, head, len),
            false => self.produces.divert(core, now, id, head, len),
        }
    }

    fn on_partial_frame(&mut self, now: Now, connection: ConnectionId) {
        if let Some(replicator) = &mut self.core.replicator {
            replicator.hear(now, connection);
        }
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

    fn needs_turn_after_drain(&self, connection: ConnectionId) -> bool {
        // Acknowledgements hold no memory of the store, so only a move or a stop waits for them.
        let is_producer = self.core.connections.get(connection).is_some_and(|state| {
            state.client.answered_ns.is_some()
                && state.client.fetch_answered_ns.is_none()
                && state.moving_to.is_none()
        });
        !is_producer || self.core.stop != Stop::Serving
    }

    fn quiesce(&mut self, connection: ConnectionId, is_urgent: bool) -> bool {
        let state = self.core.connections.get_mut(connection);
        state.is_some_and(|it| it.quiesce(is_urgent))
    }

    fn on_closed(
        &mut self,
        now: Now,
        connection: ConnectionId,
        _reason: &CloseReason,
        out: &mut Outbox<Message>,
    ) {
        self.begin(now, Work::Other);
        if self.owners.member.remove(connection) {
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
            self.fetches.drop(key);
        }
        self.fetches.subscriptions.close(state.subscription);
        for to in state.client.session_cores {
            let mail = QueueMail::Disconnected(self.core.id, connection);
            self.queues.send(&self.core, to, mail, out);
        }
        for (topic, key) in state.coordinator_requests {
            self.split(now, out)
                .1
                .notify(Event::Disconnected(topic, key));
        }
    }

    fn on_adopted(
        &mut self,
        now: Now,
        connection: ConnectionId,
        info: &ConnectionInfo,
        message: Message,
        out: &mut Outbox<Message>,
    ) {
        if let Message::Console(subject) = message {
            self.on_connection(now, connection, info, out);
            self.core.caller(connection).is_console = true;
            return self.login(out).log_in(connection, *subject, u64::MAX);
        }
        let Message::Adopt(travelling) = message else {
            assert_eq!(
                info.class,
                ConnectionClass::Peer,
                "a client arrived with {message:?}"
            );
            return self.on_connection(now, connection, info, out);
        };
        let party = travelling.account.party().clone();
        let account = self.core.connections.accounts.of(party);
        let mut state = Connection::arrived(info.peer.ip(), &account, *travelling);
        if state.session.is_some() {
            self.core.counters.fetch_sessions += 1;
        }
        state.client.info = Some(*info);
        self.core.connections.insert(connection, state);
        self.login(out).close_if_deleted(connection);
    }

    fn on_disk(&mut self, now: Now, completion: DiskCompletion, out: &mut Outbox<Message>) {
        self.begin(now, Work::Disk);
        self.core.meters.writes.complete(&completion);
        let store = &mut self.core.store;
        store.complete(now, completion, out.disk(), &mut self.events);
        let barrier = &mut self.core.meters.barrier;
        store.take_group_times(|took_ns| barrier.record(took_ns));
        self.drain(now, out);
    }

    fn on_message(&mut self, now: Now, from: CoreId, message: Message, out: &mut Outbox<Message>) {
        self.begin(now, work::of_message(&message, &self.core.jobs));
        self.dispatch_message(now, from, message, out);
        self.drain(now, out);
    }

    fn on_outside(
        &mut self,
        now: Now,
        gauges: &CoreGauges,
        message: Message,
        out: &mut Outbox<Message>,
    ) {
        self.begin(now, work::of_message(&message, &self.core.jobs));
        let Message::Ops(question) = message else {
            assert!(
                matches!(message, Message::Bucket(_) | Message::Erasure(_)),
                "{message:?} comes from no other thread"
            );
            return self.on_message(now, self.core.id, message, out);
        };
        self.answer_ops(now, gauges, *question);
    }

    fn on_bad_range(&mut self, now: Now, file: FileId, position: u64, out: &mut Outbox<Message>) {
        self.begin(now, Work::Other);
        self.fetches.bad_range(&mut self.core, file, position, out);
    }

    fn on_timer(&mut self, now: Now, out: &mut Outbox<Message>) {
        self.begin(now, Work::Timers);
        self.core.store.tick(now, out.disk(), &mut self.events);
        self.drain(now, out);
        self.split(now, out).1.fetch(Fetches::expire);
        self.produces.expire(&mut self.core, now, out);
        self.queries.expire(&mut self.core, now, out);
        self.queries.resume_line(&mut self.core, out);
        self.split(now, out).1.notify(Event::Tick);
        inquiries::tick(
            &self.core,
            &mut self.policies.guards,
            &mut self.policies.calls,
            now,
        );
        self.core.unpacking.wake(now);
        self.policies.compaction.tick(&mut self.core, now);
        self.core.connections.close_idle(now, out);
        self.login(out).tick(now);
        self.policies.quotas.tick(&mut self.core, now, out);
        if let Some(view) = &mut self.core.cluster {
            view.tick(now);
            self.replicate(now, out, |replicator, step| replicator.tick(step));
            let (owners, mut cx) = self.split(now, out);
            owners.member.beacons.tick(&mut cx);
            owners.metadata.changes.report_loads(&mut cx);
        }
        let (owners, mut cx) = self.split(now, out);
        if let Some(node) = &mut owners.metadata.node {
            node.tick(&mut cx);
        }
        owners.replicas.tick(&mut cx);
        owners.bucket.tick(&mut cx);
        let changes = &mut owners.metadata.changes;
        changes.expire(&mut cx);
        changes.create_first_user(&mut cx, &mut owners.logins.nonces);
        self.drain(now, out);
    }

    fn next_deadline_ns(&self) -> Option<u64> {
        let (core, owners) = (&self.core, &self.owners);
        let replicator = core.replicator.as_ref().filter(|_| core.stop.is_active());
        let metadata_node = owners.metadata.node.as_ref();
        let deadlines = [
            self.fetches.next_deadline_ns(),
            self.produces.next_deadline_ns(),
            self.queries.deadline_ns(),
            core.lookup_line.deadline_ns(),
            core.store.next_deadline_ns(),
            self.coordinators.deadline_ns(),
            self.queues.deadline_ns,
            self.policies.calls.deadline_ns(&core.jobs),
            self.policies.guards.inquiries.deadline_ns(),
            core.unpacking.deadline_ns(),
            self.policies.compaction.deadline_ns(core),
            core.stop.deadline_ns(),
            core.connections.deadline_ns(),
            owners.logins.deadline_ns(),
            self.policies.quotas.deadline_ns(),
            replicator.and_then(Replicator::deadline_ns),
            metadata_node.and_then(|it| it.deadline_ns()),
            owners.metadata.changes.deadline_ns(),
            owners.replicas.deadline_ns(),
            owners.routing.deadline_ns(),
            owners.bucket.deadline_ns(core),
            owners.checkpoints.deadline_ns(core),
        ];
        earliest(deadlines)
    }

    fn end_turn(&mut self, now: Now, out: &mut Outbox<Message>) {
        self.policies.quotas.charge_time(&mut self.core, now);
        if self.core.unpacking.is_waiting() {
            self.unpack_on(now, out);
        }
        work::end_turn(&mut self.core, now);
        let (owners, mut cx) = self.split(now, out);
        if cx.queues.deadline_ns.is_some_and(|it| now.reached(it)) {
            cx.queues.run(now, cx.core, cx.policies, cx.queries, cx.out);
        }
        leader_calls::end_turn(&mut cx);
        owners.metadata.changes.end_turn(&mut cx);
        if let Some(node) = &mut owners.metadata.node {
            node.end_turn(&mut cx);
        }
        owners
            .checkpoints
            .end_turn(&mut cx, owners.metadata.node.as_ref());
        effects::perform_commands(&mut cx);
        cx.notify(Event::Flush);
        if self.core.replicator.is_some() {
            self.end_cluster_turn(now, out);
        }
        self.split(now, out).1.fetch(Fetches::end_turn);
        while !self.core.tiers.outputs.is_empty() {
            let (owners, mut cx) = self.split(now, out);
            owners.bucket.perform(&mut cx);
            cx.fetch(Fetches::end_turn);
        }
        self.queries.end_turn(out);
        self.split(now, out).1.notify(Event::Send);
        self.core.unpacking.end_turn(&mut self.core.jobs);
        self.core.store.end_turn(now, out.disk());
        if self.core.store.take_shortage() {
            self.core.connections.accounts.note_short_cache(now);
        }
        self.steering
            .end_turn(&mut self.core, &mut self.fetches, out);
        if self.core.stop != Stop::Serving {
            self.continue_stop(now, out);
        }
        if !self.core.stop.holds_produces() {
            self.produces.end_turn(&self.core, out);
        }
        self.core.connections.end_turn();
        self.core.meters.writes.issue(out.disk());
        self.core.jobs.end_turn(self.core.id, out);
    }

    fn note_long_end(&mut self, began_ns: u64, ended_ns: u64) {
        self.core.meters.turns.note_long_end(began_ns, ended_ns);
    }

    fn on_shutdown(&mut self, now: Now, out: &mut Outbox<Message>) {
        self.begin(now, Work::Other);
        match self.core.replicator.as_ref().and_then(Replicator::member) {
            Some(_) => self.enter(now, Stop::draining(now), out),
            None => self.enter(now, Stop::Flushing, out),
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
                let counters = counters_with(&self.core, &gauges.counted);
                out.mail(CoreId(0), Message::Counters(Box::new(counters)));
            }
        }
    }
}

fn is_produce(frame: &Frame<'_>) -> bool {
    frame
        .bytes()
        .starts_with(&(ApiKey::Produce as i16).to_be_bytes())
}

impl Shard {
    /// An input begins, and the time until the next one counts as `work`.
    #[inline]
    fn begin(&mut self, now: Now, work: Work) {
        self.input(now);
        self.core.meters.turns.input(now.monotonic_ns, work);
    }

    /// Handles the queued effects, and then the committed metadata. Handlers only add to the queue, so none
    /// is entered twice, and each metadata record sees all the effects of the one before it.
    #[inline]
    pub(crate) fn drain(&mut self, now: Now, out: &mut Outbox<Message>) {
        let is_idle = self.events.is_empty() && self.core.effects.is_empty();
        if !is_idle || self.owners.metadata.has_unapplied(&self.core.jobs) {
            self.drain_pending(now, out);
        }
    }

    fn drain_pending(&mut self, now: Now, out: &mut Outbox<Message>) {
        if !self.events.is_empty() {
            let events = self.events.drain(..);
            self.core.effects.extend(events.map(Effect::Store));
        }
        let (owners, mut cx) = self.split(now, out);
        loop {
            if let Some(effect) = cx.core.effects.pop_front() {
                effects::handle(owners, &mut cx, effect);
            } else if !owners.metadata.has_unapplied(&cx.core.jobs) {
                return;
            } else if let Some(applied) = owners.metadata.apply_next(&mut cx, &mut owners.logins) {
                effects::handle_metadata(owners, &mut cx, applied);
            }
        }
    }

    fn replicate(
        &mut self,
        now: Now,
        out: &mut Outbox<Message>,
        call: impl FnOnce(&mut Replicator, &mut Step<'_, Message>),
    ) {
        self.core.replicate(now, out, call);
        self.drain(now, out);
    }

    /// Sends this turn's records to the followers, and everything else that other nodes have to get.
    fn end_cluster_turn(&mut self, now: Now, out: &mut Outbox<Message>) {
        self.split(now, out).1.notify(Event::Confirm);
        self.replicate(now, out, |replicator, step| replicator.end_turn(step));
        let (owners, mut cx) = self.split(now, out);
        if owners.member.end_turn(&mut cx) {
            owners.metadata.changes.publish_serving(&mut cx);
        }
        owners.routing.ping(&mut cx);
        self.replicate(now, out, |replicator, step| replicator.send_frames(step));
        let (owners, mut cx) = self.split(now, out);
        owners.routing.respond(&mut cx);
    }

    /// A produce request waits in its socket.
    fn defer(&mut self, id: ConnectionId, bytes: usize) {
        self.core.counters.produces_deferred += 1;
        self.produces.defer(id, bytes);
        if let Some(connection) = self.core.connections.get_mut(id)
            && connection.client.deferred_ns.is_none()
        {
            connection.client.deferred_ns = Some(self.core.meters.now_ns);
            self.core.meters.deferrals += 1;
        }
    }
}
