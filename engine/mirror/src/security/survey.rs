//! Finds the resources that belong to a mirror.

use std::collections::BTreeSet;

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;
use highwater_client::driver::Runtime;
use highwater_meta::mirror::account::Entry;
use highwater_meta::mirror::{MirroredTopic, Phase};
use highwater_security::acl::{Acl, Operation, Permission, ResourceType, WILDCARD};

use super::note;
use super::scope::{Names, Scope, prefix_of};
use crate::MirrorError;
use crate::bulk::groups::offsets;
use crate::sites::{Sites, topics_of};

/// Begins the names of the topics that each cluster keeps for itself, which mirrors exclude by default.
const INTERNAL: &str = "__";

/// Who copies the ACLs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Actor {
    /// A node, which sees every topic of its cluster.
    Copier,
    /// The user who promotes the mirror.
    User,
}

impl<R: Runtime> Sites<R> {
    /// Takes the ACLs of the source and of this cluster.
    pub(super) async fn scope(
        &self,
        actor: Actor,
        copies: Vec<MirroredTopic>,
        [theirs, ours]: [&BTreeSet<Acl>; 2],
        notes: &mut Vec<Entry>,
    ) -> Result<Scope, MirrorError> {
        let links = copies.into_iter().map(|copy| copy.link);
        let mut topics = Names::default();
        topics.literals.extend(
            links
                .filter(|link| link.phase != Phase::Released)
                .map(|link| link.topic),
        );
        if actor == Actor::Copier || self.sees_all_topics(ours).await? || mutant("D12") {
            topics.prefixes = self.own_prefixes(&topics, theirs).await?;
        }

        // A transactional id names no topic, so it belongs only to a mirror that has them all.
        let mut transactions = Names::default();
        transactions
            .prefixes
            .extend(topics.has_all("").then(String::new));
        let groups = self.own_groups(actor, &topics, theirs, notes).await?;
        Ok(Scope(
            [
                (ResourceType::Topic, topics),
                (ResourceType::Group, groups),
                (ResourceType::TransactionalId, transactions),
            ]
            .into(),
        ))
    }

    /// Whether it is certain that this client's listings have every topic.
    async fn sees_all_topics(&self, ours: &BTreeSet<Acl>) -> Result<bool, MirrorError> {
        let may_hide = |acl: &Acl| {
            (acl.resource_type, acl.permission) == (ResourceType::Topic, Permission::Deny)
                && matches!(acl.operation, Operation::Describe | Operation::All)
        };
        // No topic has this name, and only a right on all topics covers it.
        let probed = topics_of(&self.local, Some(vec![WILDCARD.into()])).await?;
        let is_denied = probed
            .values()
            .any(|it| it.error_code == ErrorCode::TopicAuthorizationFailed.code());
        Ok(!is_denied && !ours.iter().any(may_hide))
    }

    /// The prefixes under which the mirror selects every name, and this cluster has no other topic.
    async fn own_prefixes(
        &self,
        copies: &Names,
        theirs: &BTreeSet<Acl>,
    ) -> Result<BTreeSet<String>, MirrorError> {
        let patterns = [&self.mirror.topics, &self.mirror.excluded];
        let [Some(selected), Some(mut foreign)] = patterns.map(|it| Names::of_pattern(it)) else {
            return Ok(BTreeSet::new());
        };
        // The default exclusion leaves a mirror one of the whole cluster.
        foreign.prefixes.remove(INTERNAL);
        let local = topics_of(&self.local, None).await?.into_values();
        let others = local.filter(|topic| !topic.is_internal && !copies.has(&topic.name));
        foreign.literals.extend(others.map(|topic| topic.name));

        let of_topics = theirs
            .iter()
            .filter(|acl| acl.resource_type == ResourceType::Topic);
        let named = of_topics
            .filter_map(prefix_of)
            .filter(|prefix| !prefix.starts_with('_'));
        Ok(named
            .chain(selected.prefixes.iter().map(String::as_str))
            .filter(|prefix| selected.has_all(prefix) && !foreign.has_any(prefix))
            .map(String::from)
            .collect())
    }

    /// The groups that the mirror names, and the selected ones with offsets in its topics.
    async fn own_groups(
        &self,
        actor: Actor,
        topics: &Names,
        theirs: &BTreeSet<Acl>,
        notes: &mut Vec<Entry>,
    ) -> Result<Names, MirrorError> {
        let mut groups = Names::of_pattern(&self.mirror.groups).unwrap_or_default();
        // The default pattern also matches the groups of this cluster's own applications.
        if !topics.has_all("") {
            groups.prefixes.remove("");
        }

        let mut with_acls = Names::default();
        for acl in theirs
            .iter()
            .filter(|acl| acl.resource_type == ResourceType::Group)
        {
            with_acls.add(acl);
        }

        // A copier finds an overlooked group in a later round, but a promotion has none.
        let is_final = actor == Actor::User;
        let (mut candidates, errors) = self.source_groups(is_final).await?;
        if is_final && let Some(error) = errors.first() {
            notes.push(note(format!(
                "the ACLs of groups that the source cannot list may be missing: {error}"
            )));
        }
        candidates.retain(|listed| with_acls.has(&listed.name) && !groups.has(&listed.name));

        for (group, found) in offsets(&self.source, &candidates, &|it| topics.has(it), false).await
        {
            // It also reports a group whose offsets cannot be read, which must not hold up other ACLs.
            if found.is_ok_and(|it| !it.offsets.is_empty()) {
                groups.literals.insert(group);
            }
        }
        Ok(groups)
    }
}
