//! Authorizes one request. Partitions, coordinators and the controller take work only with a [`Permit`],
//! which only this file makes, or ask here themselves.

pub(crate) mod delegation;

use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, TopicId};
use highwater_ops::access::AccessRules;
use highwater_port::{ConnectionId, Outbox};
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_security::audit::{Action, Event, hash_of};
use highwater_security::authorizer::{Mode, Subject};
use highwater_security::scram::{Credential, Hash};
use highwater_wire::ApiKey;

use self::delegation::MirrorWork;
use crate::base::apis::Api;
use crate::base::caller::{Caller, Verdicts};
use crate::base::message::Message;
use crate::base::partition_table::TopicEntry;
use crate::base::request::Request;
use crate::core::{Core, audit, freshness};

/// A connection forgets its verdicts when it has this many.
const VERDICTS_MAX: usize = 4096;

type Logged = for<'a> fn(Action<'a>) -> Event<'a>;

/// Something that a request was allowed to reach.
#[derive(Clone, Copy, Debug)]
pub struct Permit<T = ()>(T);

impl Permit {
    /// Attaches the place of the permitted resource.
    pub fn at<T>(self, place: T) -> Permit<T> {
        Permit(place)
    }
}

impl<T> Permit<T> {
    pub fn place(self) -> T {
        self.0
    }
}

/// Why a request may go on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Allowed {
    /// By an ACL, or by the mode `off`.
    Granted,
    /// Only the mode `audit` lets it through.
    Tolerated,
}

/// See the module.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    pub(crate) core: &'a Core,
    pub(crate) connection: ConnectionId,
    pub(crate) api: ApiKey,
}

impl Core {
    pub fn caller(&mut self, id: ConnectionId) -> &mut Caller {
        &mut self
            .connections
            .get_mut(id)
            .expect("the connection is being served")
            .caller
    }

    pub fn audit(&self, id: ConnectionId, principal: &str, event: Event<'_>) {
        if let Some(author) = audit::Author::of(self, id, principal) {
            author.record(self, event);
        }
    }

    pub fn resume_deferred(&mut self, id: ConnectionId, out: &mut Outbox<Message>) {
        if self
            .connections
            .get_mut(id)
            .is_some_and(|it| std::mem::take(&mut it.caller.is_deferred))
        {
            out.resume(id);
        }
    }

    /// Whether the ACLs have changed since the last call for this connection.
    pub fn has_new_acls(&mut self, id: ConnectionId) -> bool {
        let generation = self.image.security.acl_generation;
        std::mem::replace(&mut self.caller(id).heartbeat_generation, generation) != generation
    }

    /// For a request to the operations endpoint.
    pub fn access_rules(&self, user: &str) -> AccessRules {
        let known = &self.image.security;
        let has_logins = known.mode != Mode::Off
            || self.node.config.has_logins()
            || self.image.has_logins_on_other_nodes() && !mutant("A84");
        AccessRules {
            has_logins,
            freshness: freshness::endpoint_freshness(self, has_logins),
            mode: known.mode,
            acls: Arc::clone(&known.acls),
            credential: self.credential_or_decoy(user, None),
        }
    }

    pub fn credential_or_decoy(&self, user: &str, hash: Option<Hash>) -> Credential {
        self.image
            .security
            .users
            .find_or_decoy(user, hash, self.node.security.first_user.as_ref())
    }

    #[inline]
    pub(crate) fn access(&self, request: &Request) -> Access<'_> {
        Access {
            core: self,
            connection: request.connection,
            api: request.api_key,
        }
    }
}

fn denial(kind: ResourceType) -> ErrorCode {
    match kind {
        ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
        ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
        ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        ResourceType::Cluster | ResourceType::DelegationToken | ResourceType::User => {
            ErrorCode::ClusterAuthorizationFailed
        }
    }
}

impl<'a> Access<'a> {
    #[inline]
    pub fn mode(self) -> Mode {
        self.core.image.security.mode
    }

    /// `None` if the client is gone, which may do nothing.
    pub(crate) fn caller(self) -> Option<(&'a Caller, &'a Arc<Subject>)> {
        let caller = &self.core.connections.get(self.connection)?.caller;
        Some((caller, caller.subject.as_ref()?))
    }

    /// The caller, without the groups that no rule names.
    pub(crate) fn narrowed(self) -> Option<Arc<Subject>> {
        let (caller, subject) = self.caller()?;
        if subject.groups.0.is_empty() {
            return Some(Arc::clone(subject));
        }
        let known = &self.core.image.security;
        let mut cached = caller.narrowed.borrow_mut();
        cached.take_if(|(generation, _)| *generation != known.acl_generation);
        let (_, narrowed) = cached
            .get_or_insert_with(|| (known.acl_generation, known.acls.narrowed(subject).into()));
        Some(Arc::clone(narrowed))
    }

    /// `None` unless the connection works for a mirror.
    pub(crate) fn mirror_work(self) -> Option<MirrorWork<'a>> {
        MirrorWork::of(self.core, self.connection)
    }

    /// What the ACLs say, whatever the mode.
    pub(crate) fn is_granted(self, operation: Operation, resource: (ResourceType, &str)) -> bool {
        let acls = &self.core.image.security.acls;
        self.narrowed()
            .is_some_and(|it| acls.decide(&it, operation, resource).allows())
            && self
                .mirror_work()
                .is_none_or(|work| work.has_right(self.core, (operation, resource)))
    }

    /// For filtering a response; nothing is logged.
    pub fn allows(self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        self.mode() != Mode::Enforce || self.is_granted(operation, (kind, name))
    }

    /// The error that a later check of this operation gives; nothing is logged.
    pub fn denial(self, operation: Operation, kind: ResourceType, name: &str) -> Option<ErrorCode> {
        (!self.allows(operation, kind, name)).then(|| denial(kind))
    }

    /// Whether a response may name this resource. The mode `audit` logs what it would leave out.
    pub fn sees(self, kind: ResourceType, name: &str) -> bool {
        if self.mode() == Mode::Audit
            && let Some((_, subject)) = self.caller()
            && !self.is_granted(Operation::Describe, (kind, name))
        {
            let (core, listing) = (self.core, (&subject.principal, self.api, kind));
            if core
                .audit
                .repeats
                .borrow_mut()
                .is_name_due(core.meters.now_ns, listing, name)
            {
                let event: Logged = |it| {
                    Event::WouldDeny(Action {
                        filtered: true,
                        ..it
                    })
                };
                self.log(subject, event, Operation::Describe, (kind, name));
            }
        }
        self.allows(Operation::Describe, kind, name)
    }

    /// Whether a right on the cluster replaces the request's rights on single resources.
    pub fn has_cluster_alternative(self) -> bool {
        Api::of(self.api)
            .or_on_cluster
            .is_some_and(|it| self.is_granted(it, (ResourceType::Cluster, CLUSTER)))
    }

    fn log(
        self,
        subject: &Subject,
        event: Logged,
        operation: Operation,
        (resource_type, resource): (ResourceType, &str),
    ) {
        let request = &format!("{:?}", self.api);
        let acls = &self.core.image.security.acls;
        let own = acls.decide(subject, operation, (resource_type, resource));
        let verdict = Api::of(self.api)
            .or_on_cluster
            .map(|it| acls.decide(subject, it, (ResourceType::Cluster, CLUSTER)))
            .filter(|it| it.allows() && !own.allows())
            .unwrap_or(own);
        let action = Action {
            request,
            operation,
            resource_type,
            resource,
            filtered: false,
            group: verdict.group(),
        };
        self.core
            .audit(self.connection, &subject.principal, event(action));
    }

    /// For a list of all resources. Its encoder must filter it with [`Access::sees`].
    pub fn to_list(self) -> Permit {
        assert!(matches!(
            self.api,
            ApiKey::ListGroups | ApiKey::ListTransactions
        ));
        Permit(())
    }

    /// Checks an operation that [`Api::needs`] does not name.
    pub fn require(
        self,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> Result<Permit, ErrorCode> {
        self.check(operation, kind, name).map(|_| Permit(()))
    }

    fn check(
        self,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> Result<Allowed, ErrorCode> {
        if self.mode() == Mode::Off {
            return Ok(Allowed::Granted);
        }
        let (caller, subject) = self.caller().ok_or(denial(kind))?;
        let (core, resource) = (self.core, (kind, name));
        if self.is_granted(operation, resource) || self.has_cluster_alternative() {
            let generation = core.image.security.acl_generation;
            let mut verdicts = caller.verdicts.borrow_mut();
            if verdicts.generation != generation
                || verdicts.audited.len().max(verdicts.topics.len()) >= VERDICTS_MAX
            {
                *verdicts = Verdicts {
                    generation,
                    ..Verdicts::default()
                };
            }
            if verdicts.audited.insert(hash_of((operation, resource)))
                || operation == Operation::Delete
            {
                let event: Logged = |it| Event::Access(it);
                self.log(subject, event, operation, resource);
            }
            return Ok(Allowed::Granted);
        }
        core.audit.counts.borrow_mut().denials += 1;
        let is_enforced = self.mode() == Mode::Enforce;
        let key = (
            &subject.principal,
            subject.host,
            self.mirror_work()
                .and_then(|work| work.owner)
                .map(|owner| &owner.principal),
            self.api,
            operation,
            resource,
            is_enforced,
        );
        if core
            .audit
            .repeats
            .borrow_mut()
            .is_due(core.meters.now_ns, key)
        {
            let event: Logged = if is_enforced {
                |it| Event::Denied(it)
            } else {
                |it| Event::WouldDeny(it)
            };
            self.log(subject, event, operation, resource);
        }
        if is_enforced {
            Err(denial(kind))
        } else {
            Ok(Allowed::Tolerated)
        }
    }

    /// Checks what the request's API needs on a resource.
    pub fn to(self, kind: ResourceType, name: &str) -> Result<Permit, ErrorCode> {
        self.check_needs(kind, name).map(|_| Permit(()))
    }

    fn check_needs(self, kind: ResourceType, name: &str) -> Result<Allowed, ErrorCode> {
        let find = |kind| {
            Api::of(self.api)
                .needs
                .iter()
                .find(|it| it.0 == kind)
                .map(|it| it.1)
        };
        match (find(kind), find(ResourceType::Cluster)) {
            (Some(operation), _) => self.check(operation, kind, name),
            (None, Some(operation)) => self.check(operation, ResourceType::Cluster, CLUSTER),
            (None, None) => Err(denial(kind)),
        }
    }

    pub fn to_cluster(self) -> Result<Permit, ErrorCode> {
        self.to(ResourceType::Cluster, CLUSTER)
    }

    /// Create on the cluster, or on the topic.
    pub fn to_create(self, topic: &str) -> Result<Permit, ErrorCode> {
        match self.is_granted(Operation::Create, (ResourceType::Cluster, CLUSTER)) {
            true => Ok(Permit(())),
            false => self.require(Operation::Create, ResourceType::Topic, topic),
        }
    }

    /// Write on any topic, or IdempotentWrite on the cluster.
    pub fn to_producer_id(self) -> Result<Permit, ErrorCode> {
        match self
            .caller()
            .is_some_and(|it| self.core.image.security.acls.may_write_any_topic(it.1))
        {
            true => Ok(Permit(())),
            false => self.to_cluster(),
        }
    }

    /// A topic by its name. A denial does not tell whether it exists.
    #[inline]
    pub fn topic(self, name: &str) -> Result<&'a Arc<TopicEntry>, ErrorCode> {
        match self.core.table.by_name(name) {
            Some(entry) => self.existing(entry),
            None => self
                .to(ResourceType::Topic, name)
                .and(Err(ErrorCode::UnknownTopicOrPartition)),
        }
    }

    /// The same for requests whose later versions have ids.
    #[inline]
    pub fn topic_or_id(
        self,
        name: &str,
        id: Option<TopicId>,
    ) -> Result<&'a Arc<TopicEntry>, ErrorCode> {
        match id {
            Some(id) => self.existing(self.core.table.by_id(id).ok_or(ErrorCode::UnknownTopicId)?),
            None => self.topic(name),
        }
    }

    /// For queries to the partitions of a topic.
    pub fn topic_id(self, name: &str) -> Result<Permit<TopicId>, ErrorCode> {
        self.topic(name).map(|it| Permit(it.id))
    }

    #[inline]
    fn existing(self, entry: &'a Arc<TopicEntry>) -> Result<&'a Arc<TopicEntry>, ErrorCode> {
        if self.mode() == Mode::Off {
            return Ok(entry);
        }
        let connection = self
            .core
            .connections
            .get(self.connection)
            .ok_or(ErrorCode::TopicAuthorizationFailed)?;
        let (verdicts, key) = (connection.caller.verdicts.borrow(), (entry.id, self.api));
        let is_current =
            verdicts.generation == self.core.image.security.acl_generation || mutant("A13");
        if is_current && (verdicts.last == Some(key) || verdicts.topics.contains_key(&key)) {
            return Ok(entry);
        }
        drop(verdicts);
        self.decide_topic(&connection.caller, entry).map(|()| entry)
    }

    #[cold]
    fn decide_topic(self, caller: &Caller, entry: &TopicEntry) -> Result<(), ErrorCode> {
        let allowed = self.check_needs(ResourceType::Topic, &entry.name)?;
        // What only the mode `audit` permits is counted on every request.
        if allowed == Allowed::Tolerated && !mutant("A55") {
            return Ok(());
        }
        let (mut verdicts, key) = (caller.verdicts.borrow_mut(), (entry.id, self.api));
        verdicts.last = Some(key);
        verdicts.topics.insert(key, ());
        Ok(())
    }
}
