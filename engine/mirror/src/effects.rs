//! What a mirror is about to change in the topics that this cluster has, for the plans of its commands.

use std::collections::BTreeMap;

use futures_util::future::join3;
use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::Definition;
use highwater_meta::mirror::settings::{LOCAL_KEYS, RETENTION_KEYS, Settings, make_local};

use crate::MirrorError;
use crate::bulk::partitions::{Bound, bounds};
use crate::bulk::settings::{Described, Kind, describe};
use crate::bulk::take;
use crate::sites::topics_of;
use crate::topics::{set, settings_of};
use crate::translation::translate;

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

type Effects<'a> = BTreeMap<&'a str, Result<Effect, MirrorError>>;

/// The new settings of a topic, and whether its log start follows the source's afterwards.
fn change_of(
    mirror: &Definition,
    mut ours: Settings,
    theirs: &Described,
    own: OwnSettings,
) -> (Settings, bool) {
    match own {
        OwnSettings::Stay => {}
        OwnSettings::GainRetention => make_local(&mut ours, &RETENTION_KEYS),
        OwnSettings::End => _ = ours.remove(LOCAL_KEYS),
    }
    let changes = mirror.changes(&ours, &translate(mirror, theirs).settings);
    ours.extend(changes.clone());
    (changes, mirror.follows_log_start(&ours))
}

/// What `mirror` will do to each topic. Without a `source`, only the mirror's own settings count.
pub async fn effects<'a, R: Runtime>(
    mirror: &Definition,
    local: &Client<R>,
    source: Option<&Client<R>>,
    topics: impl IntoIterator<Item = (&'a str, OwnSettings)>,
) -> Effects<'a> {
    let topics = BTreeMap::from_iter(topics);
    let mut ours = describe(local, Kind::Topic, topics.keys().copied(), None).await;
    let mut theirs = match source {
        Some(source) => describe(source, Kind::Topic, topics.keys().copied(), None).await,
        None => topics
            .keys()
            .map(|name| ((*name).to_owned(), Ok(Described::default())))
            .collect(),
    };

    let (mut effects, mut following) = (Effects::new(), Vec::new());
    for (topic, own) in topics {
        let theirs = take(&mut theirs, topic).map_err(MirrorError::Source);
        let effect = theirs.and_then(|theirs| {
            let (settings, follows) =
                change_of(mirror, take(&mut ours, topic)?.effective, &theirs, own);
            following.extend(follows.then(|| topic.to_owned()));
            Ok(Effect {
                settings,
                starts: Vec::new(),
            })
        });
        effects.insert(topic, effect);
    }

    if let Some(source) = source.filter(|_| !following.is_empty())
        && let Err(error) = add_starts(local, source, following, &mut effects).await
    {
        effects
            .values_mut()
            .for_each(|it| *it = Err(error.clone().into()));
    }
    effects
}

/// Adds the partitions that begin later at the source, with the first offset that the copy would keep.
async fn add_starts<R: Runtime>(
    local: &Client<R>,
    source: &Client<R>,
    names: Vec<String>,
    effects: &mut Effects<'_>,
) -> Result<(), ClientError> {
    let topics = topics_of(local, Some(names)).await?;
    let all = topics.values().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| TopicPartition::new(&topic.name, it.index))
    });
    let all = Vec::from_iter(all);
    let (mut theirs, mut starts, mut ends) = join3(
        bounds(source, &all, Bound::Start),
        bounds(local, &all, Bound::Start),
        bounds(local, &all, Bound::End),
    )
    .await;

    for at in all {
        let mut later_start = || {
            let wanted = match take(&mut theirs, &at) {
                // The way back may meet a topic that has more partitions here.
                Err(ClientError::UnknownPartition { .. }) => return Ok(None),
                found => found
                    .map_err(MirrorError::Source)?
                    .min(take(&mut ends, &at)?),
            };
            Ok((wanted > take(&mut starts, &at)?).then_some((at.partition, wanted)))
        };
        match (effects.get_mut(&at.topic[..]), later_start()) {
            (Some(Ok(effect)), Ok(start)) => effect.starts.extend(start),
            (Some(effect), Err(error)) => *effect = Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Makes all settings of a copy follow the source again, and with them its log start.
pub async fn end_own_settings<R: Runtime>(
    local: &Client<R>,
    topic: &str,
) -> Result<(), MirrorError> {
    let settings = settings_of(local, topic).await?;
    if settings
        .get(LOCAL_KEYS)
        .is_some_and(|keys| !keys.is_empty())
    {
        set(local, topic, (LOCAL_KEYS, ""), false).await?;
    }
    Ok(())
}
