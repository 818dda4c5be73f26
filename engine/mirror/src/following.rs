//! Keeps the copies in step with the source's topics: new ones, their partitions and their settings.

use std::collections::BTreeMap;

use futures_util::future::{join, join3};
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_client::metadata::TopicMetadata;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::{MirroredTopic, Phase, SourceTopic, Step};

use crate::MirrorError;
use crate::bulk::partitions::{Bound, bounds};
use crate::bulk::settings::{self, Described, Kind};
use crate::bulk::{Results, take};
use crate::description::describe;
use crate::error::is_denial;
use crate::sites::{Action, Sites, for_each, topics_of};
use crate::topics::{Selection, original};
use crate::translation::translate;

/// A topic of the source whose copy may need a change.
struct Due<'a> {
    original: &'a TopicMetadata,
    copy: Option<&'a MirroredTopic>,
    /// This cluster has a topic of this name that is no copy.
    clashes: bool,
}

impl Due<'_> {
    fn new_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        let known = self.copy.map_or(0, |it| it.partitions.len());
        let new = self.original.partitions.iter().skip(known);
        new.map(|it| TopicPartition::new(&self.original.name, it.index))
    }

    /// What a failure leaves uncopied.
    fn subject(&self) -> Subject {
        match self.copy.is_none() || self.new_partitions().next().is_some() {
            true => Subject::Topics,
            false => Subject::Settings,
        }
    }
}

/// What both clusters say of the topics that are due.
struct Facts {
    theirs: Results<String, Described>,
    ours: Results<String, Described>,
    starts: Results<TopicPartition, i64>,
}

impl<R: Runtime> Sites<R> {
    /// The change that a copy needs, if any. It adds the entries of settings that differ for good.
    fn plan(
        &self,
        due: &Due<'_>,
        facts: &mut Facts,
        entries: &mut Vec<Entry>,
    ) -> Result<Option<SourceTopic>, MirrorError> {
        let name = &due.original.name;
        // An owner without rights on a topic gets the same denial whether or not it exists.
        if due.clashes && !take(&mut facts.ours, name).is_err_and(|error| is_denial(&error)) {
            let text = "it is not copied, because it exists here; delete or exclude it";
            entries.push(Entry::new(Subject::Topics, Weight::Fault, text).of_topic(name));
            return Ok(None);
        }

        let theirs = translate(
            &self.mirror,
            &take(&mut facts.theirs, name).map_err(MirrorError::Source)?,
        );
        let mut note = |text: String| {
            entries.push(Entry::new(Subject::Settings, Weight::Note, text).of_topic(name))
        };
        theirs.notes.into_iter().for_each(&mut note);

        let mut starts = vec![0; due.copy.map_or(0, |it| it.partitions.len())];
        for at in due.new_partitions() {
            starts.push(take(&mut facts.starts, &at).map_err(MirrorError::Source)?);
        }
        let Some(copy) = due.copy else {
            let settings = theirs
                .settings
                .into_iter()
                .chain(self.mirror.settings.iter().cloned());
            let (name, id) = (name.clone(), due.original.id.0);
            return Ok(Some(SourceTopic {
                name,
                id,
                starts,
                settings: settings.collect(),
            }));
        };

        let ours = take(&mut facts.ours, name)?.effective;
        let changes = self.mirror.changes(&ours, &theirs.settings);
        for (key, value) in self.mirror.kept(&ours, &theirs.settings) {
            note(format!(
                "{key} stays {}; the source has {value}",
                ours[&key]
            ));
        }
        let is_needed = starts.len() > copy.partitions.len() || !changes.is_empty();
        Ok(is_needed.then(|| SourceTopic {
            name: name.clone(),
            id: copy.link.source_id,
            starts,
            settings: changes.into_iter().collect(),
        }))
    }

    async fn facts(&self, all: &[Due<'_>]) -> Facts {
        let here = all.iter().filter(|it| it.copy.is_some() || it.clashes);
        let new = Vec::from_iter(all.iter().flat_map(Due::new_partitions));
        let (theirs, ours, starts) = join3(
            settings::describe(
                &self.source,
                Kind::Topic,
                all.iter().map(|it| &it.original.name),
                None,
            ),
            settings::describe(
                &self.local,
                Kind::Topic,
                here.map(|it| &it.original.name),
                None,
            ),
            bounds(&self.source, &new, Bound::Start),
        )
        .await;
        Facts {
            theirs,
            ours,
            starts,
        }
    }

    async fn apply(&self, due: &Due<'_>, wanted: SourceTopic, action: Action) -> Option<Entry> {
        let entry = match (action, due.subject()) {
            (Action::Apply, subject) => {
                let error = self.change(Step::Topic(wanted)).await.err()?;
                MirrorError::Local(error).entry(subject)
            }
            (Action::Look, Subject::Settings) => {
                let changes = Vec::from_iter(
                    wanted
                        .settings
                        .iter()
                        .map(|(key, value)| format!("{key}={value}")),
                );
                Entry::new(
                    Subject::Settings,
                    Weight::Note,
                    format!("it is about to get {}", changes.join(", ")),
                )
            }
            (Action::Look, subject) => Entry::new(
                subject,
                Weight::Pending,
                "it is not copied yet, or only in part",
            ),
        };
        Some(entry.of_topic(&due.original.name))
    }

    /// Copies new topics and partitions, and with `has_settings` the settings of all.
    pub(crate) async fn follow_topics(
        &self,
        has_settings: bool,
        action: Action,
    ) -> Result<Vec<Entry>, MirrorError> {
        let selection = Selection::of(&self.mirror)?;
        // This cluster's topics are read before the copies, so that a new copy is not taken for a clash.
        let (source, local) = join(self.source_topics(None), topics_of(&self.local, None)).await;
        let (source, local) = (source?, local?);
        let copies = describe(&self.local, &self.mirror.name).await?.topics;
        let copies = BTreeMap::from_iter(copies.iter().map(|it| (&it.link.topic, it)));

        let due_of = |it| {
            let original: &TopicMetadata = it;
            let copy = copies.get(&original.name).copied();
            let is_due = copy.map_or(
                selection.has_topic(original),
                |MirroredTopic { link, partitions }| {
                    link.phase == Phase::Copying
                        && self::original((&link.topic, link.source_id), &source).is_ok()
                        && (has_settings || partitions.len() < original.partitions.len())
                },
            );
            let clashes = copy.is_none() && local.contains_key(&original.name);
            is_due.then_some(Due {
                original,
                copy,
                clashes,
            })
        };
        let all = Vec::from_iter(source.values().filter_map(due_of));

        let (mut facts, mut entries, mut changes) =
            (self.facts(&all).await, Vec::new(), Vec::new());
        for due in &all {
            match self.plan(due, &mut facts, &mut entries) {
                Ok(wanted) => changes.extend(wanted.map(|it| (due, it))),
                Err(error) => entries.push(error.entry(due.subject()).of_topic(&due.original.name)),
            }
        }
        let failures = for_each(changes, async |(due, wanted)| {
            self.apply(due, wanted, action).await
        });
        entries.extend(failures.await.into_iter().flatten());

        if copies.is_empty() && all.is_empty() {
            let text = "no topic of the source matches, or the mirror's user may not describe any";
            entries.push(Entry::new(Subject::Topics, Weight::Fault, text));
        }
        Ok(entries)
    }
}
