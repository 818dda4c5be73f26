//! What `highwater mirror create` will do to the topics that this cluster has. Planning changes nothing.

use std::collections::BTreeSet;

use highwater_cli_base::CommandError;
use highwater_cli_base::confirmation::some_of;
use highwater_cli_base::deletions::Forecast;
use highwater_client::calls::{FetchMetadata, Target};
use highwater_client::driver::on_tokio::{Client, Tokio};
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::{Definition, Description, Phase, State};
use highwater_mirror::effects::OwnSettings;
use highwater_mirror::rewind::Rewind;
use highwater_mirror::{Account, Selection, Sites, describe};

use super::create::Arguments;
use super::{deletions, failed};

#[derive(Default)]
pub(super) struct Plan {
    pub mirror: Definition,
    /// The definition that `mirror` replaces.
    former: Option<Definition>,
    /// The retention settings that `mirror` takes over from it.
    kept: Vec<(String, String)>,
    /// The topics that the mirror is copying already.
    pub copies: Vec<String>,
    pub rewinds: Vec<Rewind>,
    /// Present at least if there are rewinds.
    pub sites: Option<Sites<Tokio>>,
    pub deletions: Forecast,
}

impl Plan {
    pub async fn of(arguments: &Arguments, client: &Client) -> Result<Plan, CommandError> {
        let mut plan = Plan {
            mirror: arguments.definition(),
            ..Plan::default()
        };
        let known = describe(client, &plan.mirror.name).await?;
        let links = known.topics.iter().map(|topic| &topic.link);
        let copies = links.filter(|link| matches!(link.phase, Phase::Copying | Phase::Held));
        plan.copies = copies.map(|link| link.topic.clone()).collect();

        if arguments.replace {
            plan.former = known
                .mirrors
                .iter()
                .find(|it| it.name == plan.mirror.name)
                .cloned();
        }
        if let Some(former) = plan.former.as_ref().filter(|_| !arguments.follow_source) {
            plan.kept = plan.mirror.keep_retention_of(former);
        }

        plan.find_rewinds(arguments, client, &known).await?;
        plan.count_deletions(arguments, client).await;
        Ok(plan)
    }

    /// It needs the source only if a selected topic exists here.
    async fn find_rewinds(
        &mut self,
        arguments: &Arguments,
        client: &Client,
        known: &Description,
    ) -> Result<(), CommandError> {
        let selection =
            Selection::of(&self.mirror).map_err(|it| CommandError::Usage(it.to_string()))?;
        let settled = known
            .topics
            .iter()
            .filter(|it| it.link.phase != Phase::Rewinding);
        let settled = BTreeSet::from_iter(settled.map(|it| &it.link.topic));
        let local = client.call(Target::Any, &FetchMetadata::default()).await?;
        let mut topics = local.topics.iter();
        let Some(existing) =
            topics.find(|it| selection.has_topic(it) && !settled.contains(&it.name))
        else {
            return Ok(());
        };
        if arguments.access.lacks_settings(&self.mirror) {
            return Err(CommandError::Usage(format!(
                "the topic {} exists here, so this command has to compare it with the source; pass \
                 --source-config with a file like the nodes' {}, or select other topics",
                existing.name, self.mirror.credentials
            )));
        }

        let sites = arguments.access.connect(client, &self.mirror).await?;
        if sites
            .source
            .with_metadata(|it| it.cluster_id() == local.cluster_id.as_deref())
        {
            return Err(CommandError::Usage(
                "--source names this cluster; pass the one that gets the copy as --bootstrap-server".into(),
            ));
        }
        self.rewinds = sites.plan_rewinds().await.map_err(failed)?;
        if arguments.follow_source {
            self.rewinds.iter_mut().for_each(|it| it.kept.clear());
        }
        self.sites = Some(sites);
        Ok(())
    }

    async fn count_deletions(&mut self, arguments: &Arguments, client: &Client) {
        // Replacing a paused mirror resumes it, and the source may have deleted records meanwhile.
        let former = self.former.as_ref();
        let begins_to_follow =
            arguments.follow_source || former.is_some_and(|it| it.state == State::Paused);
        let changes_settings = former.is_some_and(|it| it.settings != self.mirror.settings);
        if begins_to_follow && self.sites.is_none() && !self.copies.is_empty() {
            match arguments.access.connect(client, &self.mirror).await {
                Ok(sites) => self.sites = Some(sites),
                Err(error) => return self.deletions.extend(Forecast::unknown(error.to_string())),
            }
        }

        let mut topics = Vec::from_iter(
            self.rewinds
                .iter()
                .map(|it| (it.topic(), OwnSettings::GainRetention)),
        );
        if begins_to_follow || changes_settings {
            topics.extend(
                self.copies
                    .iter()
                    .map(|topic| (&topic[..], OwnSettings::Stay)),
            );
        }
        if arguments.follow_source {
            topics
                .iter_mut()
                .for_each(|(_, own)| *own = OwnSettings::End);
        }
        let source = self.sites.as_ref().map(|sites| &sites.source);
        self.deletions = deletions::count(&self.mirror, client, source, topics).await;
    }

    pub fn is_harmless(&self) -> bool {
        self.rewinds.is_empty() && self.deletions.is_harmless()
    }

    /// Names the offsets that the source lacks, if there are any.
    fn diverged(&self) -> Option<String> {
        let mut all = Vec::new();
        for rewind in &self.rewinds {
            for (index, range) in rewind
                .diverged
                .iter()
                .enumerate()
                .filter(|(_, it)| !it.is_empty())
            {
                all.push(format!(
                    "{}-{index} ({} to {})",
                    rewind.topic(),
                    range.start,
                    range.end - 1
                ));
            }
        }
        (!all.is_empty()).then(|| some_of(&all))
    }

    /// The phrase that an operator confirms.
    pub fn action(&self) -> String {
        let verb = if self.former.is_some() {
            "replace"
        } else {
            "create"
        };
        let mut text = format!("{verb} the mirror {}", self.mirror.name);
        if !self.rewinds.is_empty() {
            let topics = Vec::from_iter(self.rewinds.iter().map(|it| it.topic().to_owned()));
            text += &format!(" and make {} read-only", some_of(&topics));
        }
        text += &format!(", which deletes {}", self.deletions.amount());
        if let Some(diverged) = self.diverged() {
            text += &format!(", and set aside the offsets that the source lacks: {diverged}");
        }
        text
    }

    /// What else an operator should know beforehand.
    pub fn account(&self) -> Account {
        let kept = self.kept.iter().map(|(key, value)| {
            let text = format!(
                "the mirror keeps {key}={value}; --config changes that, and \
                                --follow-source drops it"
            );
            Entry::new(Subject::Settings, Weight::Note, text)
        });
        kept.chain(self.rewinds.iter().flat_map(Rewind::entries))
            .collect()
    }
}
