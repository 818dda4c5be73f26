//! A step of a mirror needs the rights of the ordinary requests that would have the same effect.

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, TopicId};
use highwater_meta::ChangeError;
use highwater_meta::controller::floor;
use highwater_meta::mirror::settings::effective;
use highwater_meta::mirror::{Definition, Phase, SourceTopic, State, Step};
use highwater_security::acl::Operation::{
    self, Alter, AlterConfigs, Create, Delete, Describe, Read, Write,
};
use highwater_security::acl::{CLUSTER, ResourceType};
use highwater_security::authorizer::Mode;

use super::{Checked, is_super_user};
use crate::core::access::Access;
use crate::core::access::delegation::{ALTER_CLUSTER, Right, has_rights};

/// The way back reads a topic, replaces it, fills it and changes its settings.
const REWINDING: &[Operation] = &[Read, Write, Create, Delete, AlterConfigs];
const TAKE_OVER: &str = "take the mirror over with `highwater mirror create --replace`";

pub(super) fn check(access: Access<'_>, mirror: &str, step: &Step) -> Checked {
    let operation = if matches!(step, Step::Describe(..) | Step::Marks(_) | Step::Origins(_)) {
        Describe
    } else {
        Alter
    };
    let permit = require(access, (operation, (ResourceType::Cluster, CLUSTER)))?;

    match step {
        Step::Describe(..)
        | Step::Report(_)
        | Step::Notes(..)
        | Step::Account(_)
        | Step::Ledger(..)
        | Step::Amend(..)
        | Step::Delete
        | Step::SetState(State::Running | State::Paused) => {}
        Step::Define { definition, .. } => check_definition(access, definition)?,
        // A failover begins with this step, and must not stop halfway for lack of a right.
        Step::SetState(State::Finished) => on_all_copies(access, mirror)?,
        Step::AcceptLoss(topics) if topics.is_empty() => on_all_copies(access, mirror)?,
        Step::AcceptLoss(topics) | Step::SetPhase(topics, _) => {
            let rewinds = matches!(step, Step::SetPhase(_, Phase::Rewinding));
            for topic in topics {
                on_topic(access, if rewinds { REWINDING } else { &[Write] }, topic)?;
            }
        }
        // A copier saves many topics in one step, and a denied topic must not stop the others.
        Step::Checkpoints(_) if access.mirror_work().is_some_and(|work| work.is_node) => {}
        Step::Checkpoints(checkpoints) => {
            for ((id, _), _) in checkpoints {
                on_topic_id(access, &[Write], *id)?;
            }
        }
        Step::Marks(keys) => keys
            .iter()
            .try_for_each(|(id, _)| on_topic_id(access, &[Read], *id))?,
        Step::Origins(ids) => ids
            .iter()
            .try_for_each(|id| on_topic_id(access, &[Describe], *id))?,
        Step::Mark((id, _), _) => on_topic_id(access, &[Read], *id)?,
        Step::Topic(source) => check_copy(access, source)?,
        Step::Adopt(link) => on_topic(access, REWINDING, &link.topic)?,
        Step::Rebuild(source, former) => {
            on_topic(access, REWINDING, &source.name)?;
            // The new topic inherits the settings of one of these.
            on_topic_id(access, REWINDING, *former)?;
            on_topic_id(access, REWINDING, source.id)?;
            check_floor(access, TopicId(*former))?;
        }
    }
    Ok(permit)
}

/// The node changes no access rule for a user whom it does not know.
pub(super) fn check_has_owner(access: Access<'_>) -> Result<(), ChangeError> {
    let is_unknown = access
        .mirror_work()
        .is_some_and(|work| work.is_node && work.owner.is_none());
    if !is_unknown || access.mode() != Mode::Enforce || mutant("D07") {
        return Ok(());
    }
    let message = format!("a mirror without an owner copies no ACLs, roles or quotas; {TAKE_OVER}");
    Err(ChangeError::new(
        ErrorCode::ClusterAuthorizationFailed,
        message,
    ))
}

fn require(access: Access<'_>, right: Right<'_>) -> Checked {
    let checked = match right {
        (Create, (ResourceType::Topic, topic)) => access.to_create(topic),
        (operation, (kind, name)) => access.require(operation, kind, name),
    };
    checked.map_err(|code| ChangeError::new(code, explain(access, right)))
}

fn explain(access: Access<'_>, right: Right<'_>) -> String {
    let missing = match right {
        (operation, (ResourceType::Topic, topic)) => format!("{operation:?} on the topic {topic}"),
        (operation, _) => format!("{operation:?} on the cluster"),
    };

    // Only a client that has the right itself learns who owns the mirror.
    let (operation, resource) = right;
    let acls = &access.core.image.security.acls;
    let has_it = access
        .caller()
        .is_some_and(|(_, it)| acls.decide(it, operation, resource).allows());
    let Some(owner) = access
        .mirror_work()
        .and_then(|work| work.owner)
        .filter(|_| has_it)
    else {
        return format!("you need {missing}");
    };

    let problem = if has_rights(access.core, owner, &[ALTER_CLUSTER]) {
        format!("lacks {missing}")
    } else {
        "was deleted or lacks Alter on the cluster".to_owned()
    };
    format!(
        "its owner {} {problem}; grant that, or {TAKE_OVER}",
        owner.principal
    )
}

fn on_topic(access: Access<'_>, operations: &[Operation], topic: &str) -> Result<(), ChangeError> {
    for operation in operations.iter().filter(|_| !mutant("D08")) {
        require(access, (*operation, (ResourceType::Topic, topic)))?;
    }
    Ok(())
}

/// The controller ignores an unknown id. A node that is behind checks again once it has caught up.
fn on_topic_id(
    access: Access<'_>,
    operations: &[Operation],
    id: [u8; 16],
) -> Result<(), ChangeError> {
    let topic = access.core.image.topic(TopicId(id));
    topic.map_or(Ok(()), |topic| on_topic(access, operations, &topic.name))
}

fn on_all_copies(access: Access<'_>, mirror: &str) -> Result<(), ChangeError> {
    let links = access.core.image.mirrors.links.values();
    links
        .filter(|link| link.mirror == mirror && link.phase != Phase::Released)
        .try_for_each(|link| on_topic(access, &[Write], &link.topic))
}

fn check_definition(access: Access<'_>, definition: &Definition) -> Result<(), ChangeError> {
    if definition.quotas {
        require(access, (AlterConfigs, (ResourceType::Cluster, CLUSTER)))?;
    }
    on_all_copies(access, &definition.name)?;

    // The node would read its own secret, and present it at an address of the user's choice.
    let Definition {
        credentials,
        source,
        ..
    } = definition;
    let mut known = access.core.image.mirrors.definitions.values();
    let is_approved = credentials.is_empty()
        || known.any(|mirror| mirror.credentials == *credentials && mirror.source == *source);
    if is_approved || access.mode() != Mode::Enforce || is_super_user(access) || mutant("D09") {
        return Ok(());
    }
    let message = format!(
        "only one of super_users may create the first mirror that uses the credentials {credentials:?} \
         for {source:?}"
    );
    Err(ChangeError::new(
        ErrorCode::ClusterAuthorizationFailed,
        message,
    ))
}

fn check_copy(access: Access<'_>, source: &SourceTopic) -> Result<(), ChangeError> {
    let (image, name) = (&access.core.image, &source.name);
    on_topic(access, &[Write], name)?;
    let Some((mirror, copy)) = image
        .mirrors
        .definition_of(name)
        .zip(image.topic_by_name(name))
    else {
        return on_topic(access, &[Create], name);
    };

    if source.starts.len() > copy.partitions as usize {
        on_topic(access, &[Alter], name)?;
    }
    let settings = source.settings.iter().cloned().collect();
    if !mirror
        .changes(&effective(&copy.config), &settings)
        .is_empty()
    {
        on_topic(access, &[AlterConfigs], name)?;
    }
    Ok(())
}

/// A rebuild deletes a topic, and trusts the client to have saved its records.
fn check_floor(access: Access<'_>, id: TopicId) -> Result<(), ChangeError> {
    if let Some(topic) = access.core.image.topic(id)
        && topic.config.floor_ms > 0
        && !is_super_user(access)
    {
        let problem = "so only one of super_users may rebuild it";
        let message = floor::violation(&topic.name, topic.config.floor_ms, problem);
        return Err(ChangeError::new(ErrorCode::PolicyViolation, message));
    }
    Ok(())
}
