//! The topics of a rollback, and what the source needs before it can take their records.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_client::calls::{CreatePartitions, CreateTopic, Target};
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_client::metadata::TopicMetadata;
use highwater_meta::mirror::MirroredTopic;
use highwater_meta::mirror::account::{Entry, Subject, Weight};
use highwater_meta::mirror::returns::Mark;
use highwater_meta::mirror::settings::{Settings, is_copied};

use super::choice::{Choice, Links};
use super::losses::Loss;
use crate::MirrorError;
use crate::bulk::partitions::{Bound, bounds};
use crate::bulk::settings::{self, Described, Kind};
use crate::bulk::take;
use crate::description::describe;
use crate::release::agrees;
use crate::sites::{Sites, Topics, topics_of};
use crate::topics::{original, set};
use crate::translation::translate;

const BATCH_BYTES: &str = "max.message.bytes";
/// A new topic gets these even where they are defaults, because the source's defaults may keep or allow
/// less.
const ESSENTIAL: [&str; 5] = [
    "cleanup.policy",
    BATCH_BYTES,
    "message.timestamp.type",
    "retention.bytes",
    "retention.ms",
];
/// How long the source gets to find leaders for new partitions.
const LEADER_ATTEMPTS: usize = 100;
const LEADER_PAUSE: Duration = Duration::from_millis(200);

/// The topics of a rollback, before it has changed anything.
#[derive(Debug)]
pub(super) struct Plan {
    pub topics: Vec<Topic>,
    /// The names of the topics that the mirror is still copying.
    pub copies: BTreeSet<String>,
    pub entries: Vec<Entry>,
    /// Those of whole topics.
    pub losses: Vec<Loss>,
}

/// A topic whose newer records go back.
#[derive(Debug)]
pub(super) struct Topic {
    pub name: String,
    pub id: [u8; 16],
    pub source_id: [u8; 16],
    /// By partition: both clusters have the same records before this offset.
    pub switched_at: Vec<i64>,
    /// By partition, the first offset that was written here. It differs from `switched_at` if the source
    /// needs the whole topic again. Partitions that were added here have none.
    pub written_from: Vec<i64>,
    /// The topic's settings in this cluster.
    pub local_settings: Settings,
    /// By partition, what earlier commands have copied.
    pub marks: Vec<Mark>,
    /// Why the source's topic has nothing in common with this one, if that is so.
    unrelated: Option<&'static str>,
    /// 0 if the source lacks the topic.
    pub source_partitions: usize,
    /// The source's, once it is prepared.
    pub settings: Settings,
    /// What the source has to be told for that.
    changes: Settings,
}

impl Topic {
    pub fn places(&self, count: usize) -> impl Iterator<Item = TopicPartition> {
        (0..count as i32).map(|index| TopicPartition::new(&self.name, index))
    }

    pub fn batch_bytes_max(&self) -> usize {
        batch_bytes(&self.settings)
    }
}

fn batch_bytes(settings: &Settings) -> usize {
    settings
        .get(BATCH_BYTES)
        .and_then(|it| it.parse().ok())
        .unwrap_or(1 << 20)
}

/// Up to where both clusters have the same records, by partition. The error says why they have none.
fn switched_at(
    ours: &TopicMetadata,
    copy: Option<&MirroredTopic>,
    source: &Topics,
) -> Result<Vec<i64>, &'static str> {
    let copy = copy.ok_or(
        "it is no copy, and the source has a topic of this name with other records; leave it out with \
         --topic, or delete one of them",
    )?;
    if original((&ours.name, copy.link.source_id), source).is_err()
        || !copy.partitions.iter().all(|it| agrees(&it.0))
    {
        return Err(
            "the source has created it again, or has lost records that were copied; delete it there to \
                    get all of it back",
        );
    }

    let mut offsets = Vec::from_iter(copy.partitions.iter().map(|(it, _)| it.agreed_end));
    offsets.resize(ours.partitions.len(), 0);
    Ok(offsets)
}

fn note(subject: Subject, text: String) -> Entry {
    Entry::new(subject, Weight::Note, text)
}

/// The settings that a topic gets at the source. `known` is the keys that the source has.
fn settings_of_new(
    ours: &Described,
    known: &BTreeSet<String>,
    entries: &mut Vec<Entry>,
) -> Settings {
    let mut settings = ours.effective.clone();
    settings.retain(|key, value| {
        let is_wanted = ours.own.contains(key) && is_copied(key);
        let is_known = ESSENTIAL.contains(&&key[..]) || known.contains(key);
        if is_wanted && !is_known {
            entries.push(note(
                Subject::Settings,
                format!("{key}={value} is not copied, because the source lacks it"),
            ));
        }
        ESSENTIAL.contains(&&key[..]) || is_wanted && is_known
    });
    settings
}

impl<R: Runtime> Sites<R> {
    /// The source keeps its settings, because another value may delete records there. Only a larger limit
    /// on batches is needed.
    fn changes_of_existing(
        &self,
        ours: &Described,
        theirs: &Described,
        entries: &mut Vec<Entry>,
    ) -> Settings {
        let mut changes = Settings::new();
        if batch_bytes(&ours.effective) > batch_bytes(&theirs.effective) {
            changes.insert(BATCH_BYTES.into(), ours.effective[BATCH_BYTES].clone());
            let text = format!(
                "{BATCH_BYTES} becomes {} at the source",
                changes[BATCH_BYTES]
            );
            entries.push(note(Subject::Settings, text));
        }

        for (key, value) in translate(&self.mirror, theirs).settings {
            if let Some(here) = ours
                .effective
                .get(&key)
                .filter(|it| **it != value && !changes.contains_key(&key))
            {
                entries.push(note(
                    Subject::Settings,
                    format!("{key} stays {value} at the source; here it is {here}"),
                ));
            }
        }
        changes
    }

    /// Plans the rollback of the topics with these names, or of all that belong to the migration.
    pub(super) async fn plan_topics(&self, names: &[String]) -> Result<Plan, MirrorError> {
        let local = topics_of(&self.local, None).await?;
        let source = self.source_topics(None).await?;
        let all = describe(&self.local, "").await?;
        let links: Links<'_> = all.topics.iter().map(|it| (&it.link.topic, it)).collect();
        let Choice {
            chosen,
            copies,
            mut entries,
            losses,
        } = self.choose_topics(names, (&local, &source), &links).await?;

        let mut topics = self.plan_each(&chosen, &links, &source, &mut entries).await;
        self.load_marks(&mut topics).await?;
        entries.extend(self.drop_namesakes(&mut topics).await);
        entries.extend(topics.iter().filter_map(growth));
        Ok(Plan {
            topics,
            copies,
            entries,
            losses,
        })
    }

    /// What each topic needs at the source. One that cannot go back gets an entry instead.
    async fn plan_each(
        &self,
        chosen: &[&TopicMetadata],
        links: &Links<'_>,
        source: &Topics,
        entries: &mut Vec<Entry>,
    ) -> Vec<Topic> {
        let names = chosen.iter().map(|it| &it.name);
        let mut ours = settings::describe(&self.local, Kind::Topic, names.clone(), None).await;
        // One topic of the source shows which settings it knows.
        let sample = source.values().find(|it| !it.is_internal);
        let existing = names.filter(|name| source.contains_key(*name));
        let asked = existing.chain(sample.map(|it| &it.name));
        let mut theirs = settings::describe(&self.source, Kind::Topic, asked, None).await;
        let described = theirs.values().flatten();
        let known = BTreeSet::from_iter(described.flat_map(|it| it.effective.keys().cloned()));

        let mut topics = Vec::new();
        for it in chosen {
            let mut found = Vec::new();
            let mut plan = || {
                let ours = take(&mut ours, &it.name)?;
                let original = source.get(&it.name);
                let theirs = original
                    .map(|_| take(&mut theirs, &it.name))
                    .transpose()
                    .map_err(MirrorError::Source)?;
                let changes = match &theirs {
                    Some(theirs) => self.changes_of_existing(&ours, theirs, &mut found),
                    None => settings_of_new(&ours, &known, &mut found),
                };
                let copy = links
                    .get(&it.name)
                    .copied()
                    .filter(|copy| copy.link.id == it.id.0);
                let checkpoints = copy.iter().flat_map(|copy| &copy.partitions);
                let common = switched_at(it, copy, source);
                Ok::<_, MirrorError>(Topic {
                    name: it.name.clone(),
                    id: it.id.0,
                    source_id: original.map_or([0; 16], |it| it.id.0),
                    written_from: checkpoints.map(|(stored, _)| stored.agreed_end).collect(),
                    local_settings: ours.effective,
                    marks: Vec::new(),
                    unrelated: common.as_ref().err().copied(),
                    switched_at: common.unwrap_or_else(|_| vec![0; it.partitions.len()]),
                    source_partitions: original.map_or(0, |it| it.partitions.len()),
                    settings: theirs
                        .unwrap_or_default()
                        .effective
                        .into_iter()
                        .chain(changes.clone())
                        .collect(),
                    changes,
                })
            };
            match plan() {
                Ok(topic) => topics.push(topic),
                Err(error) => found.push(Entry::new(
                    Subject::Topics,
                    Weight::Fault,
                    error.to_string(),
                )),
            }
            entries.extend(found.into_iter().map(|entry| entry.of_topic(&it.name)));
        }
        topics
    }

    pub(super) async fn load_marks(&self, topics: &mut [Topic]) -> Result<(), MirrorError> {
        let keys = |it: &Topic| {
            Vec::from_iter((0..it.switched_at.len() as i32).map(|index| (it.id, index)))
        };
        let mut stored = self
            .marks(&Vec::from_iter(topics.iter().flat_map(keys)))
            .await?;

        for topic in topics {
            topic.marks.clear();
            for key in keys(topic) {
                let mut mark = stored.remove(&key).unwrap_or_default();
                // A topic that the source has deleted since needs all records again.
                if topic.source_partitions == 0 || mark.source_id != topic.source_id {
                    (mark.spans, mark.unconfirmed) = (Vec::new(), None);
                }
                topic.marks.push(mark);
            }
        }
        Ok(())
    }

    /// Removes the topics whose namesakes at the source have only records of others, because no append can
    /// be undone. Returns their entries.
    async fn drop_namesakes(&self, topics: &mut Vec<Topic>) -> Vec<Entry> {
        let is_doubtful =
            |it: &Topic| it.unrelated.is_some() && it.marks.iter().all(|it| it.spans.is_empty());
        let doubtful = topics.iter().filter(|it| is_doubtful(it));
        let there = Vec::from_iter(doubtful.flat_map(|it| it.places(it.source_partitions)));
        let mut ends = bounds(&self.source, &there, Bound::End).await;

        let mut entries = Vec::new();
        topics.retain(|topic| {
            let Some(why) = topic.unrelated.filter(|_| is_doubtful(topic)) else {
                return true;
            };
            let mut found = topic
                .places(topic.source_partitions)
                .map(|at| take(&mut ends, &at));
            let text = match found.find(|end| !matches!(end, Ok(0))) {
                Some(Ok(_)) => why.to_owned(),
                Some(Err(error)) => MirrorError::Source(error).to_string(),
                None => return true,
            };
            entries.push(Entry::new(Subject::Topics, Weight::Fault, text).of_topic(&topic.name));
            false
        });
        entries
    }

    async fn prepare(&self, it: &mut Topic) -> Result<(), MirrorError> {
        let (name, total) = (it.name.clone(), it.switched_at.len());
        if it.source_partitions == 0 {
            let call = CreateTopic {
                name,
                partitions: total as i32,
                replication_factor: -1,
                configs: it.changes.clone().into_iter().collect(),
            };
            self.source.call(Target::Controller, &call).await?;
        } else {
            for (key, value) in &it.changes {
                set(&self.source, &name, (key, value), false).await?;
            }
            if it.source_partitions >= total {
                return Ok(());
            }
            let call = CreatePartitions {
                topic: name,
                total: total as i32,
            };
            self.source.call(Target::Controller, &call).await?;
        }

        let places = Vec::from_iter(it.places(total));
        for _ in 0..LEADER_ATTEMPTS {
            let found = topics_of(&self.source, Some(vec![it.name.clone()])).await?;
            if let Some(topic) = found.get(&it.name)
                && bounds(&self.source, &places, Bound::End)
                    .await
                    .values()
                    .all(Result::is_ok)
            {
                (it.source_id, it.source_partitions) = (topic.id.0, total);
                return Ok(());
            }
            R::sleep(LEADER_PAUSE).await;
        }
        Err(MirrorError::later(
            &it.name,
            "its new partitions have no leaders",
        ))
    }

    /// Creates and grows the topics at the source. Those that fail are removed, and get an entry.
    pub(super) async fn prepare_topics(&self, topics: &mut Vec<Topic>) -> Vec<Entry> {
        let mut entries = Vec::new();
        for mut topic in std::mem::take(topics) {
            match self.prepare(&mut topic).await {
                Ok(()) => topics.push(topic),
                Err(error) => {
                    let text = error.at_source().to_string();
                    entries.push(
                        Entry::new(Subject::Topics, Weight::Fault, text).of_topic(&topic.name),
                    );
                }
            }
        }
        entries
    }
}

fn growth(topic: &Topic) -> Option<Entry> {
    let text = match (topic.source_partitions, topic.switched_at.len()) {
        (0, _) => "it is created at the source".to_owned(),
        (theirs, ours) if theirs < ours => format!("it gets {ours} partitions at the source"),
        _ => return None,
    };
    Some(note(Subject::Topics, text).of_topic(&topic.name))
}
