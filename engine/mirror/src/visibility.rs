//! Finds out whether the source's ACLs may hide selected topics or groups. Its lists leave them out without
//! a word. A denial of single names under a general permission stays unnoticed.

use futures_util::future::join;
use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::calls::{DescribeAcls, Target};
use highwater_client::driver::Runtime;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_security::acl::AclFilter;

use crate::bulk::groups::{OFFSETS_TOPIC, coordinators};
use crate::error::is_denial;
use crate::security::Names;
use crate::sites::Sites;

/// Ends a name that nothing has, so only a right on all names with its beginning covers it.
const PROBE: &str = "highwater-mirror-probe";

/// The names that a pattern lists, and a probe for each of its prefixes.
fn probes(pattern: &str) -> Vec<String> {
    let names = Names::of_pattern(pattern).unwrap_or_else(Names::all);
    let of_prefixes = names
        .prefixes
        .iter()
        .map(|prefix| format!("{prefix}{PROBE}"));
    of_prefixes.chain(names.literals).collect()
}

/// What it means that the mirror's user may not describe a topic at the source.
fn denied_topic(name: &str) -> Entry {
    if name == OFFSETS_TOPIC {
        let text = "a promotion cannot notice a group whose coordinator is down or moving, because the \
                    mirror's user lacks Describe on the source's topic __consumer_offsets";
        Entry::new(Subject::Groups, Weight::Note, text)
    } else if name.ends_with(PROBE) {
        // A pattern with a wildcard often stands for all that the user may see, so that is only a note.
        let text = "the source may have selected topics that the mirror's user cannot see";
        Entry::new(Subject::Topics, Weight::Note, text)
    } else {
        let text = "the mirror's user may not describe it at the source";
        Entry::new(Subject::Topics, Weight::Fault, text).of_topic(name)
    }
}

impl<R: Runtime> Sites<R> {
    /// With Describe on the cluster, a user gets the list of all groups.
    async fn may_describe_source(&self) -> bool {
        let mut filter = AclFilter::ALL;
        filter.texts[0] = Some(PROBE.to_owned());
        let result = self.source.call(Target::Any, &DescribeAcls(filter)).await;
        result.is_ok()
    }

    async fn hidden_groups(&self) -> Option<Entry> {
        let found = coordinators(&self.source, probes(&self.mirror.groups)).await;
        let is_denied = |result: &Result<i32, ClientError>| result.as_ref().is_err_and(is_denial);
        if !found.values().any(is_denied) || self.may_describe_source().await {
            return None;
        }

        let text = "the source may have selected groups that the mirror's user cannot see; grant it \
                    Describe on the cluster or on all of them, or list their names and prefixes in \
                    --groups";
        Some(Entry::new(Subject::Groups, Weight::Fault, text).unknown())
    }

    async fn hidden_topics(&self) -> Vec<Entry> {
        let mut names = probes(&self.mirror.topics);
        if !self.mirror.groups.is_empty() {
            names.push(OFFSETS_TOPIC.to_owned());
        }
        let found = match self.source_topics(Some(names)).await {
            Ok(found) => found,
            Err(error) => return vec![error.entry(Subject::Topics)],
        };

        found
            .values()
            .filter(|it| it.error_code == ErrorCode::TopicAuthorizationFailed.code())
            .map(|it| denied_topic(&it.name).unknown())
            .collect()
    }

    pub(crate) async fn hidden(&self) -> Vec<Entry> {
        let (mut entries, groups) = join(self.hidden_topics(), self.hidden_groups()).await;
        entries.extend(groups);
        entries
    }
}
