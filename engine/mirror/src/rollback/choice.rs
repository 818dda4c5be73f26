//! Decides which topics belong to the migration. A record that has gone to the source cannot be taken back,
//! so a topic that may not belong stays here, and counts as a loss. The first row that applies decides.
//!
//! | the topic | goes back |
//! |---|---|
//! | is attached from a bucket | never |
//! | is named by `--topic`, or was a copy of this source | yes |
//! | is older than the mirror | no |
//! | is newer, and the whole mirror is promoted | yes |
//! | is newer, and no topic is promoted | no |
//! | any other | is unclear |

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::mutants::mutant;
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_client::metadata::TopicMetadata;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::ledger::TopicOrigin;
use highwater_meta::mirror::{MirroredTopic, PAGE_MAX, Phase, State, Step};

use super::losses::{Amount, Loss};
use crate::bulk::partitions::{Bound, bounds};
use crate::sites::{Sites, Topics};
use crate::topics::{Selection, original};
use crate::{MirrorError, ledger};

/// The copies of all mirrors by name, including those of deleted mirrors.
pub(super) type Links<'a> = BTreeMap<&'a String, &'a MirroredTopic>;

/// The topics of a rollback.
#[derive(Debug, Default)]
pub(super) struct Choice<'a> {
    pub chosen: Vec<&'a TopicMetadata>,
    /// The topics that the mirror is still copying.
    pub copies: BTreeSet<String>,
    pub entries: Vec<Entry>,
    pub losses: Vec<Loss>,
}

/// How far the migration has come.
#[derive(Clone, Copy, Debug)]
struct Stage {
    is_finished: bool,
    has_switched: bool,
    /// A deleted mirror had begun it, so a topic may be older than this mirror and still belong to it.
    has_predecessor: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Goes,
    /// With the reason.
    Stays(&'static str),
    Unclear,
}

/// For a topic that is no copy of this source, and that the operator has not named.
fn verdict(origin: TopicOrigin, was_linked: bool, stage: Stage) -> Verdict {
    match origin {
        TopicOrigin::Attached => Verdict::Stays("it is attached from a bucket"),
        TopicOrigin::Older if !stage.has_predecessor && !mutant("I74") => {
            Verdict::Stays("it is older than the mirror; --topic takes it")
        }
        _ if !stage.has_switched => Verdict::Stays("no topic has switched yet; --topic takes it"),
        TopicOrigin::Newer if stage.is_finished && !was_linked => Verdict::Goes,
        _ => Verdict::Unclear,
    }
}

impl<R: Runtime> Sites<R> {
    async fn topic_origins(
        &self,
        topics: &[&TopicMetadata],
    ) -> Result<Vec<TopicOrigin>, MirrorError> {
        let mut origins = Vec::new();
        for page in topics.chunks(PAGE_MAX) {
            let step = Step::Origins(page.iter().map(|it| it.id.0).collect());
            let found = ledger::ask(&self.local, &self.mirror.name, step).await?;
            let mut found = found.unwrap_or_default().origins;
            found.resize(page.len(), TopicOrigin::Unknown);
            origins.extend(found);
        }
        Ok(origins)
    }

    /// Accounts for a topic that stays here although it may belong to the migration.
    async fn leave_unclear(&self, topic: &TopicMetadata, choice: &mut Choice<'_>) {
        let places: Vec<_> = topic
            .partitions
            .iter()
            .map(|it| TopicPartition::new(&topic.name, it.index))
            .collect();
        let ends = bounds(&self.local, &places, Bound::End).await.into_values();
        let total: Result<u64, _> = ends.map(|end| end.map(|end| end as u64)).sum();

        let why = "because nothing shows that it belongs to the migration; --topic takes it";
        let (amount, text) = match total {
            Ok(0) => {
                return choice
                    .entries
                    .push(stays(topic, "it is empty; --topic takes it"));
            }
            Ok(count) => (
                Amount::Offsets(count),
                format!("its {count} offsets stay here, {why}"),
            ),
            Err(_) => (Amount::Unknown, format!("its records stay here, {why}")),
        };
        choice.losses.push(Loss {
            topic: topic.name.clone(),
            partition: None,
            amount,
            text,
        });
    }

    /// Decides on the selected topics that are no copies of this source.
    async fn choose_unlinked<'a>(
        &self,
        topics: Vec<&'a TopicMetadata>,
        (links, stage): (&Links<'_>, Stage),
        are_named: bool,
        choice: &mut Choice<'a>,
    ) -> Result<(), MirrorError> {
        let origins = self.topic_origins(&topics).await?;
        for (topic, origin) in topics.into_iter().zip(origins) {
            let was_linked = links
                .get(&topic.name)
                .is_some_and(|it| it.link.id == topic.id.0);
            match verdict(origin, was_linked, stage) {
                _ if are_named && origin == TopicOrigin::Attached => {
                    return Err(MirrorError::Other(format!(
                        "the topic {} is attached from a bucket, so no application has written to it; \
                         leave it out",
                        topic.name
                    )));
                }
                _ if are_named => choice.chosen.push(topic),
                Verdict::Goes => choice.chosen.push(topic),
                Verdict::Stays(why) => choice.entries.push(stays(topic, why)),
                Verdict::Unclear => self.leave_unclear(topic, choice).await,
            }
        }
        Ok(())
    }

    /// Chooses among the topics with these names, or among all. `local` and `source` have all topics.
    pub(super) async fn choose_topics<'a>(
        &self,
        names: &[String],
        (local, source): (&'a Topics, &Topics),
        links: &Links<'_>,
    ) -> Result<Choice<'a>, MirrorError> {
        let selection = Selection::of(&self.mirror)?;
        let link_of = |topic: &TopicMetadata| {
            Some(&links.get(&topic.name)?.link).filter(|it| it.id == topic.id.0)
        };
        let belongs = |topic: &&TopicMetadata| match link_of(topic) {
            Some(link) if !link.mirror.is_empty() => link.mirror == self.mirror.name,
            _ => selection.has_topic(topic),
        };
        if let Some(name) = names
            .iter()
            .find(|name| local.get(*name).filter(belongs).is_none())
        {
            return Err(MirrorError::Other(format!(
                "this cluster has no topic {name:?} that the mirror selects"
            )));
        }

        let is_wanted = |name: &String| names.is_empty() || names.contains(name);
        let (mut choice, mut unlinked, mut has_predecessor) =
            (Choice::default(), Vec::new(), false);
        for topic in local
            .values()
            .filter(belongs)
            .filter(|it| is_wanted(&it.name))
        {
            match link_of(topic) {
                Some(link) if link.phase != Phase::Released => {
                    _ = choice.copies.insert(topic.name.clone())
                }
                Some(link) if !link.mirror.is_empty() => choice.chosen.push(topic),
                // The link of a deleted mirror has no name, and still says where the topic was switched.
                Some(link) if original((&link.topic, link.source_id), source).is_ok() => {
                    has_predecessor = true;
                    choice.chosen.push(topic);
                }
                _ => unlinked.push(topic),
            }
        }

        let own = || {
            links
                .values()
                .filter(|it| it.link.mirror == self.mirror.name)
        };
        let deleted = own().filter(|it| it.partitions.is_empty() && is_wanted(&it.link.topic));
        choice
            .losses
            .extend(deleted.map(|it| deletion(&it.link.topic)));

        let is_finished = self.mirror.state == State::Finished;
        let stage = Stage {
            is_finished,
            has_switched: is_finished
                || has_predecessor
                || own().any(|it| it.link.phase == Phase::Released),
            has_predecessor,
        };
        self.choose_unlinked(unlinked, (links, stage), !names.is_empty(), &mut choice)
            .await?;
        choice.chosen.sort_by_key(|it| &it.name);
        Ok(choice)
    }
}

fn deletion(topic: &str) -> Loss {
    Loss {
        topic: topic.to_owned(),
        partition: None,
        amount: Amount::Unknown,
        text: "it was deleted here with its records since the switch, and stays at the source"
            .into(),
    }
}

fn stays(topic: &TopicMetadata, why: &str) -> Entry {
    Entry::new(
        Subject::Topics,
        Weight::Note,
        format!("it stays here, because {why}"),
    )
    .of_topic(&topic.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FINISHED: Stage = Stage {
        is_finished: true,
        has_switched: true,
        has_predecessor: false,
    };

    #[test]
    fn only_a_topic_that_is_known_to_be_newer_goes_back_unasked() {
        let of = |origin| verdict(origin, false, FINISHED);
        assert_eq!(of(TopicOrigin::Newer), Verdict::Goes);
        assert_eq!(of(TopicOrigin::Unknown), Verdict::Unclear);
        assert!(matches!(of(TopicOrigin::Older), Verdict::Stays(_)));
        assert!(matches!(of(TopicOrigin::Attached), Verdict::Stays(_)));
    }

    #[test]
    fn a_topic_that_a_switched_application_may_have_made_is_unclear() {
        let partial = Stage {
            is_finished: false,
            ..FINISHED
        };
        let continued = Stage {
            has_predecessor: true,
            ..FINISHED
        };
        assert_eq!(
            verdict(TopicOrigin::Newer, false, partial),
            Verdict::Unclear
        );
        assert_eq!(
            verdict(TopicOrigin::Older, false, continued),
            Verdict::Unclear
        );
    }
}
