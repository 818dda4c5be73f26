//! Makes mirrored topics writable once their account has nothing that is pending or a fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::{
    Checkpoint, Description, MirroredTopic, Phase, Progress, State, Step,
};

use crate::MirrorError;
use crate::account::Account;
use crate::bulk::partitions::{Bound, bounds};
use crate::description::{chosen, describe};
use crate::release::{Switch, planned, release, set_phase};
use crate::security::Actor;
use crate::sites::{Action, Sites, change_in_pages};
use crate::survey::{Survey, places};

/// What an operator has asked for.
#[derive(Clone, Debug, Default)]
pub struct Promotion {
    /// None stands for all, and finishes the mirror.
    pub topics: Vec<String>,
    /// How long the source must not change.
    pub idle: Duration,
    /// The subjects whose entries do not hold the promotion up.
    pub accepted: Vec<Subject>,
    pub is_dry_run: bool,
}

/// The result of one attempt to promote.
#[derive(Debug)]
pub enum Attempt {
    /// With the whole account. [`Promotion::obstacles`] finds the reasons in it.
    Waits(Account),
    Ready(Switch),
}

impl Promotion {
    #[must_use]
    pub fn obstacles(&self, account: &Account) -> Account {
        account.obstacles(&self.accepted)
    }

    fn account_of(&self, entries: impl IntoIterator<Item = Entry>) -> Account {
        Account::from_iter(entries).about(&self.topics)
    }
}

impl<R: Runtime> Sites<R> {
    /// Fails unless this client may release the topics. An empty checkpoint changes nothing.
    async fn check_rights(&self, topics: &[MirroredTopic]) -> Result<(), ClientError> {
        let rows = Vec::from_iter(
            topics
                .iter()
                .map(|it| ((it.link.id, 0), Checkpoint::default())),
        );
        change_in_pages(&self.local, &self.mirror.name, &rows, Step::Checkpoints).await
    }

    /// The entries of the released topics whose originals have records beyond the switch, as after a
    /// rollback.
    async fn outgrown(&self, all: &Description) -> Vec<Entry> {
        let mut switched_at = BTreeMap::new();
        for topic in all
            .topics
            .iter()
            .filter(|it| it.link.phase == Phase::Released)
        {
            // Whoever has failed over a stopped partition has given up the rest of it.
            let ends = places(topic)
                .zip(&topic.partitions)
                .filter(|(_, it)| it.0.stop.is_empty());
            switched_at.extend(ends.map(|(at, (checkpoint, _))| (at, checkpoint.agreed_end)));
        }

        // A source that has deleted a topic since has nothing to lose in it.
        let names = BTreeSet::from_iter(switched_at.keys().map(|at| at.topic.clone()));
        if names.is_empty() {
            return Vec::new();
        }
        let source = match self.source_topics(Some(names.into_iter().collect())).await {
            Ok(source) => source,
            Err(error) => return vec![error.entry(Subject::Topics)],
        };
        let exists = |at: &&TopicPartition| {
            source
                .get(&at.topic)
                .is_some_and(|it| (at.partition as usize) < it.partitions.len())
        };
        let asked = Vec::from_iter(switched_at.keys().filter(exists).cloned());

        let text = "the source has records beyond its switch, which are not copied";
        let entry_of = |(at, end): (TopicPartition, Result<i64, ClientError>)| {
            let entry = match end {
                Ok(end) if end <= switched_at[&at] => return None,
                Ok(_) => Entry::new(Subject::Topics, Weight::Note, text),
                Err(error) => MirrorError::Source(error).entry(Subject::Topics),
            };
            Some(entry.of_topic(&at.topic))
        };
        bounds(&self.source, &asked, Bound::End)
            .await
            .into_iter()
            .filter_map(entry_of)
            .collect()
    }

    /// Stores when the copies were found to be complete, which their leaders may not have reported yet.
    async fn report(&self, survey: &Survey) -> Result<(), ClientError> {
        let mut rows = Vec::new();
        for MirroredTopic { link, partitions } in &survey.topics {
            rows.extend((0..).zip(partitions).map(|(index, (_, it))| {
                (
                    (link.id, index),
                    Progress {
                        complete_ms: it.at_ms,
                        ..it.clone()
                    },
                )
            }));
        }
        change_in_pages(&self.local, &self.mirror.name, &rows, Step::Report).await
    }

    /// Copies what the groups and the rights lack, while the topics are held. Returns the final account.
    async fn copy_the_rest(
        &self,
        it: &Promotion,
        before: &Survey,
        mut entries: Vec<Entry>,
    ) -> Result<Account, MirrorError> {
        entries.extend(
            self.follow_group_settings(&before.groups, Action::Apply)
                .await,
        );
        entries.extend(self.copy_offsets(&before.groups.pairs).await);
        let removals = self.follow_group_removals(
            &before.groups,
            (&before.topics, &before.ends),
            Actor::User,
            |_| true,
        );
        entries.extend(
            removals
                .await
                .unwrap_or_else(|error| vec![error.entry(Subject::Groups)]),
        );
        let rights = self.follow_security(Actor::User).await;
        entries.extend(rights.unwrap_or_else(|error| vec![error.entry(Subject::Rights)]));

        // Neither the source nor a late copier may have changed anything meanwhile.
        let all = describe(&self.local, &self.mirror.name).await?;
        let mut last = self.survey(chosen(&all, &it.topics)?).await?;
        entries.extend(last.activity_since(before));
        entries.append(&mut last.entries);
        let pending = |subject, text| Entry::new(subject, Weight::Pending, text);
        for pair in last
            .groups
            .pairs
            .iter()
            .filter(|it| !it.missing.is_empty() && !it.here.may_have_members)
        {
            entries.push(
                pending(Subject::Groups, "its offsets are not copied yet")
                    .of_group(&pair.here.name),
            );
        }
        for topic in last.topics.iter().filter(|it| it.link.phase != Phase::Held) {
            entries.push(
                pending(Subject::Records, "it is new, or was resumed").of_topic(&topic.link.topic),
            );
        }

        let account = it.account_of(entries);
        if it.obstacles(&account).is_empty() {
            self.report(&last).await?;
        }
        Ok(account)
    }

    /// Two surveys, with the idle time between them. The second has the entries of the source's activity.
    async fn watch(&self, it: &Promotion, all: &Description) -> Result<Survey, MirrorError> {
        let topics = chosen(all, &it.topics)?;
        self.check_rights(&topics).await?;
        let first = self.survey(topics.clone()).await?;
        R::sleep(it.idle).await;

        let mut second = self.survey(topics).await?;
        let activity = second.activity_since(&first);
        second.entries.extend(activity);
        second.entries.extend(
            self.check_security()
                .await
                .err()
                .map(|it| it.entry(Subject::Rights)),
        );
        Ok(second)
    }

    async fn rehearse(
        &self,
        it: &Promotion,
        all: &Description,
        outgrown: Vec<Entry>,
    ) -> Result<Attempt, MirrorError> {
        let survey = self.watch(it, all).await?;
        let mut entries = self.look_at_the_rest(all, &survey).await?;
        entries.extend(outgrown);
        entries.extend(self.check_commits(&survey.groups.pairs).await);

        let account = it.account_of(entries.into_iter().chain(survey.entries));
        Ok(match it.obstacles(&account).is_empty() {
            true => Attempt::Ready(planned(&survey.topics, account)),
            false => Attempt::Waits(account),
        })
    }

    /// Promotes the topics, if the source is fully copied and stays unchanged for the idle time.
    pub async fn try_promote(&self, it: &Promotion) -> Result<Attempt, MirrorError> {
        let name = &self.mirror.name;
        let all = describe(&self.local, name).await?;
        let is_finished = all
            .mirrors
            .iter()
            .any(|it| it.name == *name && it.state == State::Finished);
        let outgrown = self.outgrown(&all).await;
        if chosen(&all, &it.topics)?.is_empty() {
            let stored = Switch::stored(&all, &it.topics);
            check_repetition(it, &stored, &outgrown)?;
            if is_finished || !it.topics.is_empty() {
                return Ok(Attempt::Ready(stored));
            }
        }
        if it.is_dry_run {
            return self.rehearse(it, &all, outgrown).await;
        }

        resume_held(&self.local, chosen(&all, &it.topics)?).await?;
        let mut entries = self.hidden().await;
        entries.extend(outgrown);
        if !is_finished {
            entries.extend(self.follow_topics(true, Action::Apply).await?);
        }
        let survey = self.watch(it, &describe(&self.local, name).await?).await?;
        let account = it.account_of(entries.iter().chain(&survey.entries).cloned());
        if !it.obstacles(&account).is_empty() {
            return Ok(Attempt::Waits(account));
        }

        set_phase(&self.local, &survey.topics, Phase::Held).await?;
        match self.copy_the_rest(it, &survey, entries).await {
            Ok(account) if it.obstacles(&account).is_empty() => {
                release(&self.local, name, &it.topics, account)
                    .await
                    .map(Attempt::Ready)
            }
            other => {
                set_phase(&self.local, &survey.topics, Phase::Copying).await?;
                other.map(Attempt::Waits)
            }
        }
    }
}

/// A promotion that has nothing to copy must not seem to bring over what the source has got since.
fn check_repetition(
    it: &Promotion,
    stored: &Switch,
    outgrown: &[Entry],
) -> Result<(), MirrorError> {
    let is_new = |entry: &&Entry| !stored.account.entries().contains(entry);
    let new = it.account_of(outgrown.iter().filter(is_new).cloned());
    match new.sentences().first() {
        Some(why) if !it.accepted.contains(&Subject::Topics) => Err(MirrorError::Other(format!(
            "{why}; a promoted topic is never copied again, so migrate it anew, or pass --accept topics"
        ))),
        _ => Ok(()),
    }
}

/// Undoes an interrupted promotion.
pub async fn resume_held<R: Runtime>(
    local: &Client<R>,
    mut topics: Vec<MirroredTopic>,
) -> Result<(), ClientError> {
    topics.retain(|it| it.link.phase == Phase::Held);
    set_phase(local, &topics, Phase::Copying).await
}
