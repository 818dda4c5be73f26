//! What a mirror is about to change in the topics that this cluster has, for the plans of its commands.

use futures_util::{StreamExt, stream};
use highwater_client::ClientError;
use highwater_client::calls::OffsetSpec;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::mirror::Definition;
use highwater_meta::mirror::settings::{LOCAL_KEYS, RETENTION_KEYS, Settings, make_local};

use crate::MirrorError;
use crate::sites::CALLS_AT_ONCE;
use crate::topics::{set, settings_of};

/// What a command does to the settings that a copy has of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnSettings {
    Stay,
    /// The way back adds the topic's retention to them.
    GainRetention,
    /// They follow the source again.
    End,
}

/// The changes of one topic, of which any may delete records.
#[derive(Clone, Debug, Default)]
pub struct Effect {
    /// The new values.
    pub settings: Settings,
    /// The partitions whose log starts move, with their new ones.
    pub starts: Vec<(i32, i64)>,
}

/// What `mirror` will do to each topic. Without a `source`, only the mirror's own settings count.
pub async fn effects<'a, R: Runtime>(
    mirror: &Definition,
    local: &Client<R>,
    source: Option<&Client<R>>,
    topics: impl IntoIterator<Item = (&'a str, OwnSettings)>,
) -> Vec<(&'a str, Result<Effect, MirrorError>)> {
    stream::iter(topics)
        .map(async |(topic, own)| (topic, effect(mirror, local, source, topic, own).await))
        .buffered(CALLS_AT_ONCE)
        .collect()
        .await
}

async fn effect<R: Runtime>(
    mirror: &Definition,
    local: &Client<R>,
    source: Option<&Client<R>>,
    topic: &str,
    own: OwnSettings,
) -> Result<Effect, MirrorError> {
    let mut ours = settings_of(local, topic).await?;
    match own {
        OwnSettings::Stay => {}
        OwnSettings::GainRetention => make_local(&mut ours, &RETENTION_KEYS),
        OwnSettings::End => _ = ours.remove(LOCAL_KEYS),
    }
    let theirs = match source {
        Some(source) => settings_of(source, topic)
            .await
            .map_err(MirrorError::Source)?,
        None => Settings::new(),
    };
    let settings = mirror.changes(&ours, &theirs);
    ours.extend(settings.clone());

    let starts = match source.filter(|_| deletes_with_source(mirror, &ours)) {
        Some(source) => later_starts(local, source, topic).await?,
        None => Vec::new(),
    };
    Ok(Effect { settings, starts })
}

async fn bounds<R: Runtime>(
    client: &Client<R>,
    topic: &str,
    spec: OffsetSpec,
) -> Result<Vec<Option<i64>>, ClientError> {
    client
        .list_offsets(topic, spec)
        .await?
        .into_values()
        .collect()
}

/// The partitions that begin later at the source, with the first offset that the copy would keep.
async fn later_starts<R: Runtime>(
    local: &Client<R>,
    source: &Client<R>,
    topic: &str,
) -> Result<Vec<(i32, i64)>, MirrorError> {
    let theirs = bounds(source, topic, OffsetSpec::Beginning)
        .await
        .map_err(MirrorError::Source)?;
    let starts = bounds(local, topic, OffsetSpec::Beginning).await?;
    let ends = bounds(local, topic, OffsetSpec::End).await?;

    let wanted = theirs
        .into_iter()
        .zip(ends)
        .map(|(start, end)| start.min(end));
    let later = (0..)
        .zip(wanted.zip(starts))
        .filter(|(_, (wanted, start))| wanted > start);
    Ok(later
        .filter_map(|(partition, (wanted, _))| Some((partition, wanted?)))
        .collect())
}

/// Whether the copier moves the log start of a copy. A topic that is only compacted allows no deletion.
pub(crate) fn deletes_with_source(mirror: &Definition, copy: &Settings) -> bool {
    mirror.follows_log_start(copy)
        && copy
            .get("cleanup.policy")
            .is_none_or(|policy| policy != "compact")
}

/// Makes all settings of a copy follow the source again, and with them its log start.
pub async fn end_own_settings<R: Runtime>(
    local: &Client<R>,
    topic: &str,
) -> Result<(), MirrorError> {
    if settings_of(local, topic)
        .await?
        .get(LOCAL_KEYS)
        .is_some_and(|keys| !keys.is_empty())
    {
        set(local, topic, (LOCAL_KEYS, ""), false).await?;
    }
    Ok(())
}
