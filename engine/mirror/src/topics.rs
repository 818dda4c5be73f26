//! Which topics are mirrored, and with which partitions and settings.

use std::collections::BTreeMap;

use highwater_base::TopicId;
use highwater_base::mutants::mutant;
use highwater_client::ClientError;
use highwater_client::calls::{
    AlterConfig, AlterConfigs, ConfigOperation, ConfigResource, DescribeConfigs, OffsetSpec, Target,
};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::metadata::TopicMetadata;
use highwater_meta::mirror::settings::{Settings, is_copied};
use highwater_meta::mirror::{Definition, Link, MirroredTopic, Phase, SourceTopic, Step};
use highwater_wire::pattern::Pattern;

use crate::MirrorError;
use crate::cursor::COPY_ANEW;
use crate::error::is_denial;
use crate::sites::{Sites, Topics, for_partitions, offset};

/// The compiled patterns of a mirror.
pub struct Selection {
    topics: Pattern,
    excluded: Pattern,
    pub(crate) groups: Pattern,
}

impl Selection {
    pub fn of(mirror: &Definition) -> Result<Selection, MirrorError> {
        let compile = |it| {
            Pattern::new(it).map_err(|why| {
                MirrorError::Other(format!("{it:?} is no regular expression: {why}"))
            })
        };
        Ok(Selection {
            topics: compile(&mirror.topics)?,
            excluded: compile(&mirror.excluded)?,
            groups: compile(&mirror.groups)?,
        })
    }

    #[must_use]
    pub fn has_topic(&self, it: &TopicMetadata) -> bool {
        !it.is_internal && self.topics.matches(&it.name) && !self.excluded.matches(&it.name)
    }
}

/// The topic of the source that this one is a copy of.
pub(crate) fn original<'a>(
    link: &Link,
    source: &'a Topics,
) -> Result<&'a TopicMetadata, MirrorError> {
    let name = &link.topic;
    let found = source.get(name).ok_or_else(|| {
        MirrorError::Other(format!(
            "the source no longer has {name}; delete it here too, or keep it with `highwater \
             mirror failover`"
        ))
    })?;
    ClientError::check(name, found.error_code, None).map_err(MirrorError::Source)?;
    // A source that is upgraded gives its topics ids.
    if found.id.0 != link.source_id && !TopicId(link.source_id).is_zero() && !mutant("X05") {
        return Err(MirrorError::Other(format!(
            "the source has deleted {name} and created it again; {COPY_ANEW}"
        )));
    }
    Ok(found)
}

/// The effective settings of a topic.
pub(crate) async fn settings_of<R: Runtime>(
    client: &Client<R>,
    name: &str,
) -> Result<Settings, ClientError> {
    let all = client
        .call(
            Target::Any,
            &DescribeConfigs {
                resource: ConfigResource::Topic(name.into()),
            },
        )
        .await?;
    Ok(all
        .into_iter()
        .filter_map(|it| Some((it.name, it.value?)))
        .collect())
}

/// Sets one key of a topic.
pub(crate) async fn set<R: Runtime>(
    client: &Client<R>,
    topic: &str,
    (key, value): (&str, &str),
    validate_only: bool,
) -> Result<(), ClientError> {
    let call = AlterConfigs {
        resource: ConfigResource::Topic(topic.into()),
        changes: vec![AlterConfig {
            name: key.into(),
            operation: ConfigOperation::Set(value.into()),
        }],
        validate_only,
    };
    client.call(Target::Any, &call).await
}

/// `None` unless the topic is compacted.
pub(crate) fn delete_retention_ms(settings: &Settings) -> Option<i64> {
    settings
        .get("cleanup.policy")
        .filter(|it| it.contains("compact"))?;
    settings.get("delete.retention.ms")?.parse().ok()
}

impl<R: Runtime> Sites<R> {
    /// The settings of a topic of the source that a copy may share.
    pub(crate) async fn source_settings(&self, name: &str) -> Result<Settings, MirrorError> {
        let mut settings = settings_of(&self.source, name)
            .await
            .map_err(MirrorError::Source)?;
        settings.retain(|key, _| is_copied(key));
        Ok(settings)
    }

    /// The copy as it should be. It has `known` partitions so far.
    pub(crate) async fn wanted_topic(
        &self,
        it: &TopicMetadata,
        known: usize,
        mut settings: Settings,
    ) -> Result<SourceTopic, MirrorError> {
        settings.extend(self.mirror.settings.iter().cloned());
        let starts = for_partitions(it.partitions.len(), async |at| {
            if (at as usize) < known {
                Ok(0)
            } else {
                offset(&self.source, &it.name, at, OffsetSpec::Beginning).await
            }
        });
        Ok(SourceTopic {
            name: it.name.clone(),
            id: it.id.0,
            starts: starts.await.map_err(MirrorError::Source)?,
            settings: settings.into_iter().collect(),
        })
    }

    /// Creates or updates the copy of a topic.
    pub(crate) async fn follow_topic(
        &self,
        it: &TopicMetadata,
        copy: Option<&MirroredTopic>,
    ) -> Result<(), MirrorError> {
        let known = copy.map_or(0, |it| it.partitions.len());
        let theirs = self.source_settings(&it.name).await?;
        let mut wanted = self.wanted_topic(it, known, theirs.clone()).await?;
        if let Some(copy) = copy {
            let changes = self
                .mirror
                .changes(&settings_of(&self.local, &it.name).await?, &theirs);
            if known >= it.partitions.len() && changes.is_empty() {
                return Ok(());
            }
            wanted.id = copy.link.source_id;
            wanted.settings = changes.into_iter().collect();
        }
        Ok(self.change(Step::Topic(wanted)).await?)
    }

    /// Copies new topics and partitions, and on request the settings of all. Returns the problems.
    pub(crate) async fn follow_topics(
        &self,
        has_settings: bool,
    ) -> Result<Vec<String>, MirrorError> {
        let (selection, source, mut problems) = (
            Selection::of(&self.mirror)?,
            self.source_topics(None).await?,
            Vec::new(),
        );
        let local = crate::sites::topics_of(&self.local, None).await?;
        let copies = crate::describe(&self.local, &self.mirror.name)
            .await?
            .topics;
        let copies = BTreeMap::from_iter(copies.iter().map(|it| (&it.link.topic, it)));
        for (name, it) in &source {
            let copy = copies.get(name).copied();
            let is_due = match copy {
                Some(copy) => {
                    copy.link.phase == Phase::Copying
                        && original(&copy.link, &source).is_ok()
                        && (has_settings || copy.partitions.len() < it.partitions.len())
                }
                None => selection.has_topic(it),
            };
            // An owner without rights on a topic gets the same denial whether or not it exists.
            if is_due
                && copy.is_none()
                && local.contains_key(name)
                && !settings_of(&self.local, name)
                    .await
                    .is_err_and(|error| is_denial(&error))
            {
                problems.push(format!(
                    "topic {name} is not copied, because it exists here; delete or exclude it"
                ));
            } else if is_due && let Err(error) = self.follow_topic(it, copy).await {
                problems.push(format!("topic {name}: {}", error.for_copier()));
            }
        }
        if copies.is_empty() && !source.values().any(|it| selection.has_topic(it)) {
            problems.push(
                "no topic of the source matches, or the mirror's user may not describe any".into(),
            );
        }
        Ok(problems)
    }
}
