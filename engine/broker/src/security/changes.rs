//! Authorizes a client's change of the metadata entry by entry. The controller gets only the permitted
//! entries, and trusts the node. The node that the client asked writes the audit log.

use std::sync::Arc;

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_groups::OFFSETS_TOPIC;
use highwater_meta::change::{Changed, ConfigChange, ConfigTarget, SecurityChange, TopicRef};
use highwater_meta::config::shared::PUBLISHED;
use highwater_meta::{Change, ChangeError, ChangeOutcome};
use highwater_security::acl::{CLUSTER, Operation, ResourceType};
use highwater_security::audit::Event;
use highwater_security::authorizer::{MODE_KEY, Mode, Subject};
use highwater_wire::ApiKey;
use highwater_wire::answer_text::shortened;

use crate::security::access::{Access, Permit};
use crate::shard::core::Core;

/// The verdicts on a change, kept until its outcome arrives.
#[derive(Debug, Default)]
pub(crate) struct Screening {
    /// For each entry, its description for the audit log or its rejection.
    entries: Vec<Result<String, ChangeError>>,
    /// Unless there is nothing to log: the listener, and who asked.
    author: Option<(usize, Arc<Subject>)>,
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

fn check_configuration(access: Access<'_>, change: &ConfigChange) -> Checked {
    let permit = match &change.target {
        ConfigTarget::Topic(name) => return access.to(ResourceType::Topic, name).map_err(denied),
        ConfigTarget::Group(name) => return access.to(ResourceType::Group, name).map_err(denied),
        ConfigTarget::Broker(_) => access.to_cluster().map_err(denied)?,
    };
    // These keys could turn ACLs off or redirect clients, so they need the right to change ACLs.
    for (_, _, value) in change
        .operations
        .iter()
        .filter(|it| [MODE_KEY, PUBLISHED].contains(&&*it.0) && !mutant("A14"))
    {
        access
            .require(Operation::Alter, ResourceType::Cluster, CLUSTER)
            .map_err(denied)?;
        let enforces = value
            .as_ref()
            .is_some_and(|it| it.trim().eq_ignore_ascii_case("enforce"));
        if enforces && !access.is_granted(Operation::Alter, (ResourceType::Cluster, CLUSTER)) {
            let message = format!(
                "{MODE_KEY}=enforce would lock you out; set it as one of super_users, or as a user \
                 with Alter on the cluster"
            );
            return Err(ChangeError::new(ErrorCode::InvalidConfig, message));
        }
    }
    Ok(permit)
}

fn describe(entry: &SecurityChange) -> String {
    match entry {
        SecurityChange::SetUser { user, .. } => format!("SetUser {:?}", user.name),
        SecurityChange::Quota { entity, values } => format!(
            "Quota {entity:?} {:?}",
            Vec::from_iter(values.iter().map(|it| (&it.0, it.1.map(f64::from_bits))))
        ),
        SecurityChange::CreateAcl(_)
        | SecurityChange::DeleteAcls(_)
        | SecurityChange::DeleteCredentials { .. }
        | SecurityChange::Invalid(_) => format!("{entry:?}"),
    }
}

fn debug(entry: &impl std::fmt::Debug) -> String {
    format!("{entry:?}")
}

impl Screening {
    /// Removes the entries that are denied.
    pub fn of(access: Access<'_>, change: &mut Change) -> Screening {
        let is_logged = !access.core.node.config.audit_log_file.is_empty()
            && !change.only_validates()
            && access.api != ApiKey::DescribeQuorum;
        let author = access
            .caller()
            .filter(|_| is_logged)
            .map(|it| (it.0.listener, Arc::clone(it.1)));
        let (mut it, cluster) = (
            Screening {
                entries: Vec::new(),
                author,
            },
            || access.to_cluster().map_err(denied),
        );
        match change {
            Change::CreateTopics { topics, .. } => it.retain(topics, debug, |topic| {
                access.to_create(&topic.name).map_err(denied)
            }),
            Change::DeleteTopics { topics } => {
                it.retain(topics, debug, |topic| check_deletion(access, topic))
            }
            Change::CreatePartitions { topics, .. } => it.retain(topics, debug, |topic| {
                access.to(ResourceType::Topic, &topic.0).map_err(denied)
            }),
            Change::Configure { changes, .. } => {
                it.retain(changes, debug, |change| check_configuration(access, change))
            }
            Change::Security { entries, .. } => it.retain(entries, describe, |_| cluster()),
            Change::Reassign { partitions, .. } => it.retain(partitions, debug, |_| cluster()),
            Change::ElectPreferredLeaders { partitions }
            | Change::ElectUncleanLeaders { partitions } => {
                it.retain(partitions, debug, |_| cluster())
            }
            Change::Finalize { .. }
            | Change::Unregister { .. }
            | Change::DescribeQuorum
            | Change::DescribeBalancer { .. } => {
                it.retain(&mut vec![&*change], debug, |_| cluster())
            }
            Change::CreateOffsetsTopic => it.retain(&mut vec![OFFSETS_TOPIC], debug, |name| {
                access.to_create(name).map_err(denied)
            }),
            Change::CreateTransactionTopic
            | Change::ProducerIds
            | Change::DeleteRecords { .. }
            | Change::ReportLoads { .. } => unreachable!("only the node requests {change:?}"),
        }
        it
    }

    fn retain<T>(
        &mut self,
        entries: &mut Vec<T>,
        describe: fn(&T) -> String,
        check: impl Fn(&T) -> Checked,
    ) {
        entries.retain(|entry| {
            let text = self
                .author
                .as_ref()
                .map(|_| shortened(describe(entry)))
                .unwrap_or_default();
            let verdict = check(entry).map(|_| text);
            let is_kept = verdict.is_ok();
            self.entries.push(verdict);
            is_kept
        });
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
        self.entries
            .into_iter()
            .map(|entry| {
                let (change, outcome) = (
                    &entry?,
                    results
                        .next()
                        .unwrap_or(Err(denied(ErrorCode::UnknownServerError))),
                );
                if let Some((listener, subject)) = &self.author {
                    let result = outcome
                        .as_ref()
                        .map_or_else(|it| it.code, |_| ErrorCode::None)
                        .kafka_name();
                    core.audit(
                        *listener,
                        (&subject.principal, subject.host),
                        Event::Change {
                            request: &debug(&api),
                            change,
                            result,
                        },
                    );
                }
                outcome
            })
            .collect()
    }
}
