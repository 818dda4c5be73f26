//! Which topics a mirror selects, and the originals and the settings of single ones.

use highwater_base::TopicId;
use highwater_base::mutants::mutant;
use highwater_client::ClientError;
use highwater_client::calls::{AlterConfig, AlterConfigs, ConfigOperation, ConfigResource, Target};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::metadata::TopicMetadata;
use highwater_meta::mirror::Definition;
use highwater_meta::mirror::settings::Settings;
use highwater_wire::pattern::Pattern;

use crate::MirrorError;
use crate::bulk::settings::{Kind, describe};
use crate::bulk::take;
use crate::cursor::COPY_ANEW;
use crate::sites::{Sites, Topics};
use crate::translation::translate;

/// The compiled patterns of a mirror.
pub struct Selection {
    topics: Pattern,
    excluded: Pattern,
    groups: Pattern,
    accepted_losses: Pattern,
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
            // The name of a group may have a line break, which a dot has to match too.
            groups: Pattern::new(&format!("(?s){}", mirror.groups))
                .or_else(|_| compile(&mirror.groups))?,
            accepted_losses: compile(&mirror.accepted_losses)?,
        })
    }

    pub(crate) fn has_group(&self, name: &str) -> bool {
        self.groups.matches(name)
    }

    pub(crate) fn accepts_loss(&self, topic: &str) -> bool {
        self.accepted_losses.matches(topic)
    }

    #[must_use]
    pub fn has_topic(&self, it: &TopicMetadata) -> bool {
        !it.is_internal && self.topics.matches(&it.name) && !self.excluded.matches(&it.name)
    }
}

/// The topic of the source that has the name of a copy, and the id that the copy remembers.
pub(crate) fn original<'a>(
    (name, id): (&str, [u8; 16]),
    source: &'a Topics,
) -> Result<&'a TopicMetadata, MirrorError> {
    let found = source.get(name).ok_or_else(|| {
        MirrorError::Other(format!(
            "the source no longer has {name}; delete it here too, or keep it with `highwater \
             mirror failover`"
        ))
    })?;
    ClientError::check(name, found.error_code, None).map_err(MirrorError::Source)?;
    // A source that is upgraded gives its topics ids.
    if found.id.0 != id && !TopicId(id).is_zero() && !mutant("X05") {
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
    let mut found = describe(client, Kind::Topic, [name], None).await;
    Ok(take(&mut found, name)?.effective)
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
        let found = take(
            &mut describe(&self.source, Kind::Topic, [name], None).await,
            name,
        );
        Ok(translate(&self.mirror, &found.map_err(MirrorError::Source)?).settings)
    }
}
