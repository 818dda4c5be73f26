//! Authorizes one request. Partitions, coordinators and the controller take work only with a [`Permit`],
//! which only this file makes, or ask here themselves.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, LookupMap, TopicId};
use highwater_port::ConnectionId;
use highwater_security::NAME_BYTES_MAX;
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_security::audit::{Action, Event};
use highwater_security::authorizer::{Mode, Subject};
use highwater_wire::ApiKey;

use crate::partition_table::TopicEntry;
use crate::request::Request;
use crate::security::Caller;
use crate::security::needs::needs_of;
use crate::shard::core::Core;

/// A connection forgets its verdicts when it has this many.
const VERDICTS_MAX: usize = 4096;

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

/// What a connection remembers for one generation of the ACLs.
#[derive(Debug, Default)]
pub(super) struct Verdicts {
    generation: u64,
    /// The topic that was allowed last, and all that were.
    last: Option<(TopicId, ApiKey)>,
    topics: LookupMap<(TopicId, ApiKey), ()>,
    /// Hashes of what is in the audit log already.
    audited: BTreeSet<u64>,
}

/// See the module.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    pub(super) core: &'a Core,
    pub(super) connection: ConnectionId,
    pub(super) api: ApiKey,
}

impl Core {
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
    pub(super) fn caller(self) -> Option<(&'a Caller, &'a Arc<Subject>)> {
        let caller = &self.core.connections.get(self.connection)?.caller;
        Some((caller, caller.subject.as_ref()?))
    }

    /// What the ACLs say, whatever the mode.
    pub(super) fn is_granted(self, operation: Operation, resource: (ResourceType, &str)) -> bool {
        self.caller().is_some_and(|it| {
            self.core
                .image
                .security
                .acls
                .decide(it.1, operation, resource)
                .allows()
        })
    }

    /// For filtering a response; nothing is logged.
    pub fn allows(self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        self.mode() != Mode::Enforce || self.is_granted(operation, (kind, name))
    }

    /// Whether a response may name this resource.
    pub fn sees(self, kind: ResourceType, name: &str) -> bool {
        self.allows(Operation::Describe, kind, name)
    }

    /// For a list of all resources. Its encoder must filter it with [`Access::sees`].
    pub fn to_list(self) -> Permit {
        assert!(matches!(
            self.api,
            ApiKey::ListGroups | ApiKey::ListTransactions
        ));
        Permit(())
    }

    /// Checks an operation that `needs_of` does not name.
    pub fn require(
        self,
        operation: Operation,
        kind: ResourceType,
        name: &str,
    ) -> Result<Permit, ErrorCode> {
        if self.mode() == Mode::Off {
            return Ok(Permit(()));
        }
        let (caller, subject) = self.caller().ok_or(denial(kind))?;
        let (is_granted, is_enforced) = (
            self.is_granted(operation, (kind, name)),
            self.mode() == Mode::Enforce,
        );
        self.core.security.counts.borrow_mut().denials += u64::from(!is_granted);
        let (generation, mut verdicts) = (
            self.core.image.security.acl_generation,
            caller.verdicts.borrow_mut(),
        );
        if verdicts.generation != generation
            || verdicts.audited.len().max(verdicts.topics.len()) >= VERDICTS_MAX
        {
            *verdicts = Verdicts {
                generation,
                ..Verdicts::default()
            };
        }
        let is_first = verdicts.audited.insert(
            BuildHasherDefault::<DefaultHasher>::default().hash_one((operation, kind, name)),
        );
        if is_first || is_granted && operation == Operation::Delete {
            let (request, resource) = (
                &format!("{:?}", self.api),
                &name[..name.floor_char_boundary(NAME_BYTES_MAX)],
            );
            let event = match (is_granted, is_enforced) {
                (true, _) => Event::Access,
                (false, true) => Event::Denied,
                (false, false) => Event::WouldDeny,
            };
            self.core.audit(
                caller.listener,
                (&subject.principal, subject.host),
                event(Action {
                    request,
                    operation,
                    resource_type: kind,
                    resource,
                }),
            );
        }
        (is_granted || !is_enforced)
            .then_some(Permit(()))
            .ok_or(denial(kind))
    }

    /// Checks what the request's API needs on a resource.
    pub fn to(self, kind: ResourceType, name: &str) -> Result<Permit, ErrorCode> {
        let find = |kind| {
            needs_of(self.api)
                .iter()
                .find(|it| it.0 == kind)
                .map(|it| it.1)
        };
        match (find(kind), find(ResourceType::Cluster)) {
            (Some(operation), _) => self.require(operation, kind, name),
            (None, Some(operation)) => self.require(operation, ResourceType::Cluster, CLUSTER),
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
        self.to(ResourceType::Topic, &entry.name)?;
        let (mut verdicts, key) = (caller.verdicts.borrow_mut(), (entry.id, self.api));
        verdicts.last = Some(key);
        verdicts.topics.insert(key, ());
        Ok(())
    }
}
