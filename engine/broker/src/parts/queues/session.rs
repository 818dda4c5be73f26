//! One share session. A request first waits for its acknowledgements. It then visits partitions as the
//! [`Schedule`] says, one at a time, so it locks no more than it can return.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{CoreId, ErrorCode, Now, TopicId};
use highwater_groups::{
    Demand, Finding, Holder, PermitRequest, QueueCall, Rejection, Schedule, SessionStep,
};
use highwater_meta::config::group::DEAD_LETTER_TOPIC;
use highwater_security::acl::{Operation, ResourceType};
use highwater_security::authorizer::Mode;

use crate::base::envelope::Address;
use crate::base::partition_table::Owner;
use crate::core::Core;
use crate::parts::queues::mail::{
    Awaited, Delivery, PartitionOutcome, QueueContext, QueueMail, ShareRequest, ShareResponse,
    ToQueue, ToSession,
};

const PERMIT_MS: i32 = Schedule::PERMIT_MS as i32;

/// The request that a session is serving.
struct Serving {
    of: Box<ShareRequest>,
    outcomes: BTreeMap<Address, PartitionOutcome>,
    unanswered: usize,
    visiting: Option<Address>,
}

/// One worker's session on this node.
pub(super) struct Session {
    holder: Holder,
    pub group: Arc<str>,
    pub member: Arc<str>,
    pub schedule: Schedule,
    /// Its name at the coordinator.
    token: i64,
    /// The cores on which it may hold records.
    owners: BTreeSet<CoreId>,
    serving: Option<Serving>,
    pub waiting: VecDeque<Box<ShareRequest>>,
}

pub(super) fn respond(
    cx: &mut QueueContext<'_>,
    to: &ShareRequest,
    result: Result<BTreeMap<Address, PartitionOutcome>, Rejection>,
) {
    cx.send(
        to.core,
        QueueMail::Response(ShareResponse {
            request: to.request,
            group: Arc::clone(&to.group),
            result,
        }),
    );
}

/// Requests do not repeat the partitions of their session, so each visit checks the rights again.
fn check_rights(core: &Core, request: &ShareRequest, (topic, _): Address) -> Result<(), ErrorCode> {
    let security = &core.image.security;
    if security.mode != Mode::Enforce || mutant("Q08") {
        return Ok(());
    }
    let may = |operation, resource| {
        request
            .subject
            .as_ref()
            .is_some_and(|it| security.acls.decide(it, operation, resource).allows())
    };
    let name = &core
        .table
        .by_id(topic)
        .ok_or(ErrorCode::UnknownTopicId)?
        .name;
    let letters = core.image.group_text(&request.group, &DEAD_LETTER_TOPIC);
    let is_allowed = may(Operation::Read, (ResourceType::Topic, &**name))
        && may(Operation::Read, (ResourceType::Group, &request.group))
        && (letters.is_empty() || may(Operation::Write, (ResourceType::Topic, letters)));
    is_allowed
        .then_some(())
        .ok_or(ErrorCode::TopicAuthorizationFailed)
}

fn is_led_here(core: &Core, (topic, number): Address) -> bool {
    let Some(topic) = core.image.topic(topic) else {
        return false;
    };
    (core.cluster.as_ref())
        .is_none_or(|view| core.leading_broker(topic, number as u32) == Some(view.me.0))
}

impl Session {
    pub fn new(cx: &mut QueueContext<'_>, id: u64, first: &ShareRequest) -> Session {
        Session {
            holder: Holder {
                core: cx.core.id,
                session: id,
            },
            group: Arc::clone(&first.group),
            member: Arc::clone(&first.member),
            schedule: Schedule::new(cx.core.cluster.is_some()),
            token: cx.policies.calls.unique() as i64,
            owners: BTreeSet::new(),
            serving: None,
            waiting: VecDeque::new(),
        }
    }

    pub fn is_serving(&self) -> bool {
        self.serving.is_some()
    }

    fn send(
        &mut self,
        cx: &mut QueueContext<'_>,
        partition: Address,
        message: ToQueue,
    ) -> Result<(), ErrorCode> {
        let topic = cx
            .core
            .table
            .by_id(partition.0)
            .ok_or(ErrorCode::UnknownTopicId)?;
        let core = match topic.owner(partition.1, cx.core.cores) {
            Some(Owner::Here(_)) => cx.core.id,
            Some(Owner::Elsewhere(core)) => core,
            Some(Owner::Offline) => return Err(ErrorCode::KafkaStorageError),
            Some(Owner::OtherNode) => return Err(ErrorCode::NotLeaderOrFollower),
            None => return Err(ErrorCode::UnknownTopicOrPartition),
        };
        self.owners.insert(core);
        cx.send(
            core,
            QueueMail::Queue(self.holder, Arc::clone(&self.group), partition, message),
        );
        Ok(())
    }

    fn change_partitions(&mut self, request: &mut ShareRequest) {
        if request.epoch == 0 {
            self.schedule.forget_all();
        }

        // Workers that fetch only once would otherwise all begin with the same partition.
        let mut added = std::mem::take(&mut request.added);
        let first = (self.holder.session - 1).checked_rem(added.len() as u64);
        added.rotate_left(first.unwrap_or(0) as usize);
        added.into_iter().for_each(|it| self.schedule.add(it));

        for partition in std::mem::take(&mut request.forgotten) {
            self.schedule.forget(partition);
        }
    }

    fn begin(&mut self, cx: &mut QueueContext<'_>, mut of: Box<ShareRequest>) -> Serving {
        self.change_partitions(&mut of);
        self.schedule
            .end_foreign_locks(|it| is_led_here(cx.core, it));
        self.schedule.begin(of.demand, of.until_ns);

        let mut outcomes = BTreeMap::<_, PartitionOutcome>::new();
        // Kafka's first response lists every partition, so that the client learns their leaders.
        if of.epoch == 0 {
            outcomes.extend(
                self.schedule
                    .partitions()
                    .map(|it| (it, PartitionOutcome::default())),
            );
        }

        let mut unanswered = 0;
        for (partition, checked) in std::mem::take(&mut of.acknowledgements) {
            let sent = checked.and_then(|all| {
                check_rights(cx.core, &of, partition)?;
                Ok(self.send(cx, partition, ToQueue::Acknowledge(all))?)
            });
            unanswered += usize::from(sent.is_ok());
            outcomes.entry(partition).or_default().unacknowledged = sent.err();
        }
        Serving {
            of,
            outcomes,
            unanswered,
            visiting: None,
        }
    }

    /// Takes the steps that are possible now. Returns when to call again at the latest.
    pub fn advance(&mut self, cx: &mut QueueContext<'_>) -> u64 {
        loop {
            if self.serving.is_none()
                && let Some(request) = self.waiting.pop_front()
            {
                self.serving = Some(self.begin(cx, request));
            }
            if self.serving.as_ref().is_some_and(|it| it.unanswered > 0) {
                return u64::MAX;
            }

            match self.schedule.step(cx.now, !self.waiting.is_empty()) {
                SessionStep::Wait(until_ns) => return until_ns,
                SessionStep::Visit {
                    partition,
                    is_new,
                    demand,
                } => self.visit(cx, partition, is_new, demand),
                SessionStep::TakePermit => {
                    self.ask_for_permit(cx, PERMIT_MS, Awaited::Permit(self.holder.session));
                }
                SessionStep::ProlongPermit => self.ask_for_permit(cx, PERMIT_MS, Awaited::Nothing),
                SessionStep::ReturnPermit => self.ask_for_permit(cx, 0, Awaited::Nothing),
                SessionStep::Respond => {
                    let served = self.serving.take().expect("a fetch has its request");
                    respond(cx, &served.of, Ok(served.outcomes));
                }
            }
        }
    }

    fn ask_for_permit(&self, cx: &mut QueueContext<'_>, duration_ms: i32, awaited: Awaited) {
        let call = QueueCall::Permit {
            group: Arc::clone(&self.group),
            request: PermitRequest {
                member: Arc::clone(&self.member),
                session: self.token,
                duration_ms,
            },
        };
        cx.ask_coordinator(&self.group, call, awaited);
    }

    fn serving(&mut self) -> &mut Serving {
        self.serving
            .as_mut()
            .expect("a request waits for its replies")
    }

    fn visit(
        &mut self,
        cx: &mut QueueContext<'_>,
        partition: Address,
        is_new: bool,
        demand: Demand,
    ) {
        let serving = self.serving();
        serving.visiting = Some(partition);
        let account = serving.of.account.clone();
        let acquire = ToQueue::Acquire {
            account,
            demand,
            is_new,
        };

        let permitted = check_rights(cx.core, &serving.of, partition);
        if let Err(code) = permitted.and_then(|()| self.send(cx, partition, acquire)) {
            self.visited(cx.now, partition, Err(code));
        }
    }

    fn visited(
        &mut self,
        now: Now,
        partition: Address,
        result: Result<(Finding, Delivery), ErrorCode>,
    ) {
        let serving = self.serving();
        serving.visiting = None;
        let finding = match result {
            Ok((finding, delivery)) => {
                if delivery.bytes > 0 {
                    serving.outcomes.entry(partition).or_default().delivery = delivery;
                }
                finding
            }
            Err(code) => {
                serving.outcomes.entry(partition).or_default().error = Some(code);
                Finding::Error
            }
        };
        self.schedule.visited(now, partition, finding);
    }

    pub fn receive(&mut self, cx: &mut QueueContext<'_>, partition: Address, message: ToSession) {
        match message {
            ToSession::Acknowledged {
                result,
                locked_until_ns,
            } => {
                let serving = self.serving();
                serving.unanswered -= 1;
                serving
                    .outcomes
                    .entry(partition)
                    .or_default()
                    .unacknowledged = result.err().map(Rejection::from);
                self.schedule.acknowledged(partition, locked_until_ns);
            }
            ToSession::Acquired(result) => self.visited(cx.now, partition, result),
            ToSession::Wake => {
                self.schedule.woken(partition);
                self.advance(cx);
                if self
                    .serving
                    .as_ref()
                    .is_none_or(|it| it.visiting != Some(partition))
                {
                    // Without an owner there is no queue that waits for this.
                    let _ = self.send(cx, partition, ToQueue::Pass);
                }
            }
        }
    }

    /// Fails its requests, and releases its records.
    pub fn end(&mut self, cx: &mut QueueContext<'_>) {
        let served = self.serving.take().map(|it| it.of);
        for request in served.into_iter().chain(self.waiting.drain(..)) {
            respond(cx, &request, Err(ErrorCode::ShareSessionNotFound.into()));
        }

        for core in &self.owners {
            let leave = QueueMail::Leave(self.holder, Arc::clone(&self.group), (TopicId::ZERO, 0));
            cx.send(*core, leave);
        }
        if self.schedule.has_permit() {
            self.ask_for_permit(cx, 0, Awaited::Nothing);
        }
    }
}
