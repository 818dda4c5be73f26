//! What an owner borrows for one call: the time, the outbox, the core, and the parts that hold requests.

use highwater_base::Now;
use highwater_port::Outbox;
use highwater_replication::{Replicator, Step};
use highwater_store::LogId;

use crate::base::log_facts::{LogFacts, Tenant};
use crate::base::message::{Message, QueryResult};
use crate::base::request::{HeldRequest, Request};
use crate::core::gather::Replies;
use crate::core::{Core, Encoder};
use crate::parts::coordinators::{Coordinators, Listed};
use crate::parts::fetch::FetchContext;
use crate::parts::fetch::table::Fetches;
use crate::parts::host::requests::{Ask, ClientRequest, Route};
use crate::parts::host::{Event, HostContext, LogEvent};
use crate::parts::long_responses::inquiries::{Inquiry, begin as begin_inquiry};
use crate::parts::long_responses::partitions::{PartitionRows, QueriedPartition};
use crate::parts::long_responses::{LongResponses, Rows, respond_at_once};
use crate::parts::produce::Produces;
use crate::parts::query::{Queries, TopicQuery};
use crate::parts::queues::Queues;
use crate::policies::Policies;
use crate::policies::guards::inquiries;

/// See the module.
pub struct Context<'a> {
    pub now: Now,
    pub out: &'a mut Outbox<Message>,
    pub core: &'a mut Core,
    pub policies: &'a mut Policies,
    pub produces: &'a mut Produces,
    pub fetches: &'a mut Fetches,
    pub queries: &'a mut Queries,
    pub long_responses: &'a mut LongResponses,
    pub queues: &'a mut Queues,
    pub coordinators: &'a mut Coordinators,
}

impl Context<'_> {
    /// See [`Core::replicate`].
    pub fn replicate<R>(
        &mut self,
        call: impl FnOnce(&mut Replicator, &mut Step<'_, Message>) -> R,
    ) -> Option<R> {
        self.core.replicate(self.now, self.out, call)
    }

    /// Makes room for a new log in every part. It is not led yet.
    pub fn open_log(&mut self, log: LogId, tenant: Tenant) {
        self.core.logs.open(log);
        self.core.logs[log] = LogFacts {
            tenant,
            ..LogFacts::default()
        };
        self.produces.open_log(log);
        self.fetches.open_log(log);
        self.queries.open_log(log);
        self.core.counters.partitions += u64::from(tenant != Tenant::Metadata);
    }

    /// Fails the requests that wait for a log, which the store is about to drop.
    pub fn close_log(&mut self, log: LogId) {
        assert_ne!(self.core.logs[log].tenant, Tenant::Metadata);
        // A stopping node no longer steps its replicator, but still applies deletions.
        if let Some(replicator) = &mut self.core.replicator {
            replicator.close(log);
        }
        self.policies
            .compaction
            .cleaner
            .configure(&mut self.core.store, log, None);
        self.core.tiers.configure(log, None, false);
        self.produces.close_log(self.core, log, self.out);
        self.queries.close_log(self.core, log, self.out);
        self.fetches.close_log(log);
        self.queues.touch(log);
        self.core.counters.partitions -= 1;
    }

    /// Passes an event to the coordinator that lives on a log, and to the queues that read it.
    #[inline]
    pub fn notify_coordinator(&mut self, log: LogId, event: LogEvent) {
        self.queues.touch(log);
        if let LogEvent::Leads = event {
            inquiries::inherit(self.core, &mut self.policies.guards, self.now, log);
        }
        if let Tenant::Coordinator(..) = self.core.logs[log].tenant {
            self.notify(Event::Log(log, event));
        }
    }

    /// Passes an event to all coordinators.
    #[inline(always)]
    pub fn notify(&mut self, event: Event<'_>) {
        let (all, mut cx) = self.hosts();
        all.on(&mut cx, event);
    }

    /// See [`Queries::gather`].
    pub fn query(
        &mut self,
        held: HeldRequest,
        encode: Encoder<Replies<QueryResult>>,
        parts: Vec<TopicQuery>,
        timeout_ms: Option<i32>,
    ) {
        self.queries.gather(
            self.core,
            self.policies,
            held,
            encode,
            (parts, timeout_ms),
            self.out,
        );
    }

    /// Responds with rows that need no query. `long_bytes` is the memory of a response that takes several
    /// slices, and `None` for one that is encoded at once.
    pub fn respond_with(
        &mut self,
        request: Request,
        mut rows: impl Rows + 'static,
        long_bytes: Option<usize>,
    ) {
        match long_bytes {
            Some(bytes) => self
                .long_responses
                .begin(self.core, request, Box::new(rows), bytes),
            None => respond_at_once(self.core, &request, &mut rows, self.out),
        }
    }

    /// Queries partitions and responds with their rows, in slices if they are many.
    pub fn query_partitions(
        &mut self,
        request: Request,
        mut rows: PartitionRows<impl QueriedPartition>,
    ) {
        if let Some(bytes) = rows.long_bytes() {
            return self
                .long_responses
                .begin(self.core, request, Box::new(rows), bytes);
        }

        let parts = rows.next_queries(self.core, &request);
        let timeout_ms = rows.timeout_ms;
        let (held, finish) = (HeldRequest::bare(request), rows.into_finish());
        self.queries.gather_for(
            self.core,
            self.policies,
            held,
            finish,
            (parts, timeout_ms),
            self.out,
        );
    }

    /// Asks coordinators and responds with their rows, in slices if they are many.
    pub fn inquire(&mut self, request: Request, inquiry: impl Inquiry) {
        let (all, mut cx) = self.hosts();
        begin_inquiry(all, &mut cx, request, inquiry);
    }

    /// See [`LongResponses::step`].
    pub fn step_long_response(&mut self) {
        self.long_responses.step(
            self.core,
            self.policies,
            self.queries,
            self.coordinators,
            self.now,
            self.out,
        );
    }

    /// Sends each part of a request to the coordinator of its key.
    pub fn ask<A: Ask<Coordinator: Listed>>(
        &mut self,
        request: ClientRequest<A::Response>,
        parts: impl IntoIterator<Item = A>,
    ) {
        self.ask_cores(request, parts.into_iter().map(|it| (None, it)));
    }

    /// The same where the caller knows the core of a part, or why there is none.
    pub fn ask_cores<A: Ask<Coordinator: Listed>>(
        &mut self,
        request: ClientRequest<A::Response>,
        parts: impl IntoIterator<Item = (impl Into<Option<Route>>, A)>,
    ) {
        let (all, mut cx) = self.hosts();
        let parts = parts.into_iter().map(|(route, it)| (route.into(), it));
        A::Coordinator::host(all).query(&mut cx, request, parts);
    }

    /// Calls the fetches with what they borrow.
    #[inline(always)]
    pub fn fetch(&mut self, call: impl FnOnce(&mut Fetches, &mut FetchContext<'_>)) {
        let mut context = FetchContext {
            now: self.now,
            out: self.out,
            core: self.core,
            quotas: &mut self.policies.quotas,
        };
        call(self.fetches, &mut context);
    }

    /// The coordinators, and what their hosts borrow.
    #[inline]
    pub fn hosts(&mut self) -> (&mut Coordinators, HostContext<'_>) {
        let context = HostContext {
            now: self.now,
            out: self.out,
            core: self.core,
            calls: &mut self.policies.calls,
            guards: &mut self.policies.guards,
            queries: self.queries,
        };
        (self.coordinators, context)
    }
}
