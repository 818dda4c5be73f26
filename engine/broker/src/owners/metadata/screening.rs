//! Authorizes a client's change of the metadata entry by entry. The controller gets only the permitted
//! entries, and trusts the node. The node that the client asked writes the audit log.

mod mirrors;

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_meta::change::{Changed, ConfigChange, ConfigTarget, SecurityChange, TopicRef};
use highwater_meta::config::broker::Layer;
use highwater_meta::config::group::DEAD_LETTER_TOPIC;
use highwater_meta::config::shared::PUBLISHED;
use highwater_meta::config::topic::RETENTION_FLOOR;
use highwater_meta::mirror::Step;
use highwater_meta::{Change, ChangeError, ChangeOutcome};
use highwater_ops::access::{CUT_OFF, Freshness};
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_security::authorizer::{MODE_KEY, Mode};
use highwater_wire::{ApiKey, NODE_MODE};
use serde_json::{Value, json};

use crate::core::Core;
use crate::core::access::delegation::owner_for;
use crate::core::access::{Access, Permit};
use crate::core::audit::{Author, ChangeLog};
use crate::core::freshness::freshness;
use crate::owners::metadata::objects;

/// The verdicts on a change, kept until its outcome arrives.
#[derive(Debug, Default)]
pub(crate) struct Screening {
    /// For each entry, its object for the audit log or its rejection. JSON text takes the least memory.
    entries: Vec<Result<String, ChangeError>>,
    /// `None` if there is nothing to log.
    author: Option<Author>,
    generation: u64,
}

/// Grows with every change of users, ACLs or the mode.
fn generation(core: &Core) -> u64 {
    core.image.security.acl_generation + core.image.security.user_generation
}

type Checked = Result<Permit, ChangeError>;

fn denied(code: ErrorCode) -> ChangeError {
    ChangeError::new(code, code.message())
}

fn check_deletion(access: Access<'_>, topic: &TopicRef) -> Checked {
    let name = match topic {
        TopicRef::Name(name) => name,
        // The controller may know an id that this node does not know yet.
        TopicRef::Id(id) if access.mode() != Mode::Off => {
            &*access
                .core
                .table
                .by_id(*id)
                .ok_or(denied(ErrorCode::UnknownTopicId))?
                .name
        }
        TopicRef::Id(_) | TopicRef::Unclear => "",
    };
    access.to(ResourceType::Topic, name).map_err(denied)
}

/// It applies in every mode: otherwise a stranger could prepare a way in before ACLs are enforced.
fn require_super_user(access: Access<'_>, what: &str) -> Result<(), ChangeError> {
    // Whoever controls the source chooses what a mirror copies, even if a super user owns the mirror.
    if access.mirror_work().is_some() && !mutant("D06") {
        let message = format!("a mirror never changes {what}");
        return Err(ChangeError::new(
            ErrorCode::ClusterAuthorizationFailed,
            message,
        ));
    }

    let acls = &access.core.image.security.acls;
    if access
        .caller()
        .is_some_and(|(_, it)| acls.super_verdict(it).is_some())
        || mutant("A56")
    {
        return Ok(());
    }
    let message = format!("only one of super_users may change {what}; log in as one of them");
    Err(ChangeError::new(
        ErrorCode::ClusterAuthorizationFailed,
        message,
    ))
}

/// Whether the client has a super user's rights. Everybody does on a cluster without access control.
pub(crate) fn is_super_user(access: Access<'_>) -> bool {
    let is_open = access.mode() == Mode::Off && access.core.node.config.super_users.is_empty();
    is_open || require_super_user(access, "this").is_ok()
}

/// Tells the controller whether the client may lower a floor. Only the controller knows for certain
/// whether the change does that.
fn vouch(access: Access<'_>, change: &mut Change) {
    if let Change::Configure {
        changes,
        by_super_user,
        ..
    } = change
    {
        let mut operations = changes.iter().flat_map(|change| &change.operations);
        *by_super_user =
            operations.any(|(key, ..)| key == RETENTION_FLOOR) && is_super_user(access);
    }
}

/// Tells the controller who orders the work in a permitted change.
pub(crate) fn with_owner(access: Access<'_>, change: Change) -> Change {
    let caller = access.caller().filter(|_| change.orders_work());
    match caller.and_then(|(_, subject)| owner_for(access.core, subject)) {
        Some(owner) => Change::Owned(Box::new(owner), Box::new(change)),
        None => change,
    }
}

/// The topics that a group will read are not known yet, so each queue checks that right itself.
fn check_dead_letters(access: Access<'_>, change: &ConfigChange) -> Result<(), ChangeError> {
    let Some(group) = change.directs_dead_letters() else {
        return Ok(());
    };
    let named = change
        .operations
        .iter()
        .filter(|(key, ..)| key == DEAD_LETTER_TOPIC.name);
    let mut topics =
        Vec::from_iter(named.map(|(.., topic)| topic.as_deref().unwrap_or_default().trim()));
    if topics.is_empty() && !change.replace {
        topics.push(access.core.image.group_text(group, &DEAD_LETTER_TOPIC));
    }

    for topic in topics.into_iter().filter(|topic| !topic.is_empty()) {
        let explain = |code| {
            let key = DEAD_LETTER_TOPIC.name;
            ChangeError::new(code, format!("this requires Write on the topic of {key}"))
        };
        access
            .require(Operation::Write, ResourceType::Topic, topic)
            .map_err(explain)?;
    }
    Ok(())
}

fn check_security(access: Access<'_>, entry: &SecurityChange) -> Checked {
    let permit = access.to_cluster().map_err(denied)?;
    mirrors::check_has_owner(access)?;

    if let SecurityChange::SetUser { user, .. } = entry
        && let Err(why) = access.core.node.security.tokens.check_user(&user.name, "")
    {
        let message = format!(
            "the user is {:?}, but {why}; choose another name",
            user.name
        );
        return Err(ChangeError::new(ErrorCode::UnacceptableCredential, message));
    }

    let principal = match entry {
        SecurityChange::SetUser { user, .. } => format!("User:{}", user.name),
        SecurityChange::DeleteCredentials { user, .. } => format!("User:{user}"),
        SecurityChange::Membership { membership, .. } => membership.role.clone(),
        SecurityChange::CreateAcl(_)
        | SecurityChange::DeleteAcls(_)
        | SecurityChange::Quota { .. }
        | SecurityChange::Invalid(_) => return Ok(permit),
    };
    let core = access.core;
    let is_super = |name: &str| {
        core.node.config.super_users.iter().any(|it| it == name)
            || core.image.is_super_anywhere(name)
    };
    if is_super(&principal)
        || core.image.security.acls.roles.of(&principal).any(is_super) && !mutant("I02")
    {
        require_super_user(access, &format!("the super user {principal}"))?;
    }
    Ok(permit)
}

fn check_configuration(access: Access<'_>, change: &ConfigChange) -> Checked {
    let broker = match &change.target {
        ConfigTarget::Topic(name) => return access.to(ResourceType::Topic, name).map_err(denied),
        ConfigTarget::Group(name) => {
            let permit = access.to(ResourceType::Group, name).map_err(denied)?;
            return check_dead_letters(access, change).and(Ok(permit));
        }
        ConfigTarget::Broker(name) => name.parse().ok().map(Layer::Node),
    };
    // These keys turn ACLs off or move replicas, so they need Alter instead of AlterConfigs.
    let needs_alter = |key: &str| [MODE_KEY, NODE_MODE].contains(&key) && !mutant("A14");
    let keys = || change.operations.iter().map(|it| &it.0[..]);
    let node_mode = broker.and_then(|it| access.core.image.dynamic().value(it, NODE_MODE));
    let mut permit = None;
    if keys().any(needs_alter) || change.replace && node_mode.is_some() {
        permit = Some(
            access
                .require(Operation::Alter, ResourceType::Cluster, CLUSTER)
                .map_err(denied)?,
        );
    }
    let permit = permit.filter(|_| !change.replace && keys().all(needs_alter));
    let permit = permit.map_or_else(|| access.to_cluster().map_err(denied), Ok)?;
    if keys().any(|it| it == PUBLISHED) {
        require_super_user(access, PUBLISHED)?;
    }
    let mut modes = change
        .operations
        .iter()
        .filter(|it| it.0 == MODE_KEY)
        .flat_map(|it| &it.2);
    if modes.any(|it| it.trim().eq_ignore_ascii_case("enforce"))
        && !access.is_granted(Operation::Alter, (ResourceType::Cluster, CLUSTER))
    {
        let message = format!(
            "{MODE_KEY}=enforce would lock you out; set it as one of super_users, or as a user with \
             Alter on the cluster"
        );
        return Err(ChangeError::new(ErrorCode::InvalidConfig, message));
    }
    Ok(permit)
}

/// A request whose entries are being checked.
struct Sieve<'a> {
    access: Access<'a>,
    is_logged: bool,
}

impl Sieve<'_> {
    fn retain<T>(
        self,
        entries: &mut Vec<T>,
        object: impl Fn(&T) -> Value,
        check: impl Fn(&T) -> Checked,
    ) -> Screening {
        let author = Author::of_change(self.access).filter(|_| self.is_logged);
        let (mut verdicts, mut rejections) = (Vec::new(), ChangeLog::of(self.access));
        let is_current = freshness(self.access.core) == Freshness::Current;
        entries.retain(|entry| {
            let verdict = check(entry).and_then(|_| match is_current {
                true => Ok(author
                    .as_ref()
                    .map(|_| object(entry).to_string())
                    .unwrap_or_default()),
                false => Err(ChangeError::new(ErrorCode::RequestTimedOut, CUT_OFF)),
            });
            if let (Err(error), true) = (&verdict, self.is_logged) {
                rejections.add(Some(error.code), || object(entry));
            }
            let is_kept = verdict.is_ok();
            verdicts.push(verdict);
            is_kept
        });
        rejections.finish();
        Screening {
            entries: verdicts,
            generation: generation(self.access.core),
            author,
        }
    }

    fn mirror(mut self, name: &str, step: &Step) -> Screening {
        let access = self.access;
        self.is_logged &= !step.is_routine();
        self.retain(
            &mut vec![step],
            |it| json!({"mirror": name, "step": it}),
            |step| mirrors::check(access, name, step),
        )
    }

    /// For a change of the whole cluster, which has one entry.
    fn single(self, object: Value) -> Screening {
        let access = self.access;
        self.retain(&mut vec![object], Value::clone, |_| {
            access.to_cluster().map_err(denied)
        })
    }
}

impl Screening {
    /// Removes the entries that are denied.
    pub fn of(access: Access<'_>, change: &mut Change) -> Screening {
        let is_logged = !change.only_validates() && access.api != ApiKey::DescribeQuorum;
        vouch(access, change);
        Screening::sift(access, change, is_logged)
    }

    /// Checks the permitted entries again, if users or ACLs have changed since. They fail together.
    pub fn confirm(&self, access: Access<'_>, change: &Change) -> Result<(), ChangeError> {
        // The rights for a mirror's step depend on its topics too, and an owner needs its connection.
        let depends_on_more = matches!(change, Change::Mirror(..)) || change.orders_work();
        if self.generation == generation(access.core) && !depends_on_more {
            return Ok(());
        }
        // A deleted user's connection has no principal.
        access
            .caller()
            .ok_or(denied(ErrorCode::ClusterAuthorizationFailed))?;
        if matches!(
            change,
            Change::Configure {
                by_super_user: true,
                ..
            }
        ) && !is_super_user(access)
        {
            return require_super_user(access, RETENTION_FLOOR);
        }
        let again = Screening::sift(access, &mut change.clone(), false);
        again.entries.into_iter().try_for_each(|it| it.map(drop))
    }

    fn sift(access: Access<'_>, change: &mut Change, is_logged: bool) -> Screening {
        let (it, cluster) = (Sieve { access, is_logged }, || {
            access.to_cluster().map_err(denied)
        });
        let creation = |name: &str| access.to_create(name).map_err(denied);
        let is_unclean = matches!(change, Change::ElectUncleanLeaders { .. });
        let election =
            |it: &(String, i32)| json!({"topic": it.0, "partition": it.1, "unclean": is_unclean});
        match change {
            Change::CreateTopics { topics, .. } => {
                it.retain(topics, objects::new_topic, |it| creation(&it.name))
            }
            Change::DeleteTopics { topics } => it.retain(
                topics,
                |it| objects::topic(access.core, it),
                |it| check_deletion(access, it),
            ),
            Change::CreatePartitions { topics, .. } => {
                it.retain(topics, objects::growth, |topic| {
                    access.to(ResourceType::Topic, &topic.0).map_err(denied)
                })
            }
            Change::Configure { changes, .. } => it.retain(changes, objects::settings, |it| {
                check_configuration(access, it)
            }),
            Change::Security { entries, .. } => {
                it.retain(entries, objects::security, |it| check_security(access, it))
            }
            Change::Reassign { partitions, .. } => {
                it.retain(partitions, objects::reassignment, |_| cluster())
            }
            Change::ElectPreferredLeaders { partitions }
            | Change::ElectUncleanLeaders { partitions } => {
                it.retain(partitions, election, |_| cluster())
            }
            Change::Restore(step) => it.retain(
                &mut vec![&*step],
                |it| objects::restore(it),
                |_| check_operator(access, "the cluster by a restore"),
            ),
            Change::Archive { command, .. } => it.retain(
                &mut vec![&*command],
                |it| json!({"tier": it}),
                |_| check_operator(access, "the use of a bucket"),
            ),
            Change::Mirror(name, step) => it.mirror(name, step),
            Change::Finalize { version, .. } => it.single(json!({"version": version})),
            Change::Unregister { broker } => it.single(json!({"broker": broker.to_string()})),
            Change::DescribeQuorum | Change::DescribeBalancer { .. } => it.single(Value::Null),
            Change::CreateInternalTopic(topic) => it.retain(
                &mut vec![topic.name],
                |it| json!({"topic": it}),
                |it| creation(it),
            ),
            Change::ProducerIds
            | Change::Resume(_)
            | Change::Owned(..)
            | Change::DeleteRecords { .. }
            | Change::ReportLoads { .. } => {
                unreachable!("only the node requests {change:?}")
            }
        }
    }

    /// Whether anything is left for the controller.
    pub fn permits_any(&self) -> bool {
        self.entries.iter().any(Result::is_ok)
    }

    /// Puts the rejections back among the controller's results.
    pub fn merge(
        self,
        core: &Core,
        api: ApiKey,
        outcome: &[Result<Changed, ChangeError>],
    ) -> ChangeOutcome {
        let mut results = outcome.iter().cloned();
        let merged = self.entries.into_iter().map(|entry| {
            let object = entry?;
            let outcome = results
                .next()
                .unwrap_or(Err(denied(ErrorCode::UnknownServerError)));
            if let Some(author) = &self.author {
                let code = outcome
                    .as_ref()
                    .map_or_else(|it| it.code, |_| ErrorCode::None);
                let record = |object| author.record_change(core, api, &object, code.kafka_name());
                match &outcome {
                    Ok(Changed::AclsDeleted(acls)) if !acls.is_empty() => {
                        acls.iter().for_each(|acl| record(json!({"acl": acl})));
                    }
                    Ok(_) | Err(_) => record(serde_json::from_str(&object).unwrap_or_default()),
                }
            }
            outcome
        });
        merged.collect()
    }
}

/// A restore creates users and ACLs, and a bucket has records that no ACL of this cluster covers.
pub(crate) fn check_operator(access: Access<'_>, what: &str) -> Checked {
    if access.mode() != Mode::Off || !access.core.node.config.super_users.is_empty() {
        require_super_user(access, what)?;
    }
    access
        .require(Operation::Alter, ResourceType::Cluster, CLUSTER)
        .map_err(denied)
}
