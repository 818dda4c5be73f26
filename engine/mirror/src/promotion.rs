//! Makes mirrored topics writable: after everything is copied, or without the source.

use std::time::Duration;

use highwater_client::ClientError;
use highwater_client::calls::{ListedGroup, OffsetSpec};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::{Checkpoint, Description, Loss, MirroredTopic, Phase, State, Step};

use crate::MirrorError;
use crate::cursor::divergence;
use crate::description::describe;
use crate::groups::Ends;
use crate::security::Actor;
use crate::sites::{
    Sites, change, change_in_pages, epoch_end, for_partitions, offset, stable_range,
};
use crate::topics::original;

/// The topics with these names, or all, that are not released yet.
pub fn chosen(all: &Description, names: &[String]) -> Result<Vec<MirroredTopic>, MirrorError> {
    if let Some(name) = names
        .iter()
        .find(|name| all.topics.iter().all(|it| it.link.topic != **name))
    {
        return Err(MirrorError::Other(format!(
            "the mirror has no topic {name:?}; `highwater mirror describe` lists them"
        )));
    }
    Ok(all
        .topics
        .iter()
        .filter(|it| {
            it.link.phase != Phase::Released && (names.is_empty() || names.contains(&it.link.topic))
        })
        .cloned()
        .collect())
}

pub async fn set_phase<R: Runtime>(
    local: &Client<R>,
    topics: &[MirroredTopic],
    phase: Phase,
) -> Result<(), ClientError> {
    let Some(first) = topics.first() else {
        return Ok(());
    };
    change_in_pages(
        local,
        &first.link.mirror,
        &Vec::from_iter(topics.iter().map(|it| it.link.topic.clone())),
        |it| Step::SetPhase(it, phase),
    )
    .await
}

/// Where a copy ends, unless its leader is unreachable.
#[derive(Clone, Debug)]
pub struct End {
    pub topic: String,
    pub partition: i32,
    pub offset: Option<i64>,
    /// The last time at which it had all that the source had committed.
    pub current_ms: Option<i64>,
}

pub async fn ends<R: Runtime>(local: &Client<R>, topics: &[MirroredTopic]) -> Vec<End> {
    let mut all = Vec::new();
    for MirroredTopic { link, partitions } in topics {
        let mut offsets = local
            .list_offsets(&link.topic, OffsetSpec::End)
            .await
            .unwrap_or_default();
        all.extend(
            (0..)
                .zip(partitions)
                .map(|(partition, (stored, reported))| End {
                    topic: link.topic.clone(),
                    partition,
                    offset: offsets.remove(&partition).and_then(|it| it.ok()?),
                    current_ms: Some(stored.current_ms.max(reported.current_ms))
                        .filter(|it| *it > 0),
                }),
        );
    }
    all
}

/// Makes topics writable as they are. Without names that is all of them, and the mirror finishes.
pub async fn release<R: Runtime>(
    local: &Client<R>,
    mirror: &str,
    names: &[String],
) -> Result<Vec<End>, MirrorError> {
    if names.is_empty() {
        if let Some(it) = describe(local, mirror)
            .await?
            .topics
            .iter()
            .find(|it| it.link.phase == Phase::Rewinding)
        {
            return Err(MirrorError::Other(format!(
                "{} is being rewound and may be incomplete; repeat `highwater mirror create`, or \
                 name it with --topic",
                it.link.topic
            )));
        }
        change(local, mirror, Step::SetState(State::Finished)).await?;
    }
    let topics = chosen(&describe(local, mirror).await?, names)?;
    // The ends are read before any producer can move them. A batch in flight may still follow, which only
    // makes the way back copy more.
    let ends = ends(local, &topics).await;
    let links = topics.iter().flat_map(|it| {
        it.partitions
            .iter()
            .map(move |(stored, reported)| (&it.link, stored, reported))
    });
    let agreed = Vec::from_iter(
        links
            .zip(&ends)
            .filter(|((link, stored, _), _)| {
                link.phase != Phase::Rewinding
                    && (stored.stop.is_empty() || stored.loss == Loss::Found)
            })
            .map(|((link, _, reported), it)| {
                (
                    (link.id, it.partition),
                    Checkpoint {
                        // Without a leader the last report counts, or all history would seem diverged.
                        agreed_end: it.offset.or(reported.end).unwrap_or(0),
                        current_ms: it.current_ms.unwrap_or(0),
                        ..Checkpoint::default()
                    },
                )
            }),
    );
    change_in_pages(local, mirror, &agreed, Step::Checkpoints).await?;
    set_phase(local, &topics, Phase::Released).await?;
    Ok(ends)
}

/// The source at one moment.
#[derive(Default)]
struct Look {
    ends: Ends,
    groups: Vec<ListedGroup>,
    obstacles: Vec<String>,
}

/// The result of one attempt to promote.
#[derive(Debug)]
pub enum Attempt {
    Waits(Vec<String>),
    Ready(Vec<End>),
}

impl<R: Runtime> Sites<R> {
    /// The source's end, and why the copy is not final.
    async fn look_at_partition(
        &self,
        topic: &str,
        at: i32,
        checkpoint: &Checkpoint,
    ) -> Result<(i64, Option<String>), MirrorError> {
        let copied = offset(&self.local, topic, at, OffsetSpec::End).await?;
        let end = offset(&self.source, topic, at, OffsetSpec::End)
            .await
            .map_err(MirrorError::Source)?;
        let stable = stable_range(&self.source, topic, at)
            .await
            .map_err(MirrorError::Source)?
            .end;
        let obstacle = match checkpoint.epoch {
            _ if !checkpoint.stop.is_empty() => Some(checkpoint.stop.clone()),
            _ if stable < end => Some(format!(
                "the source has an open transaction from offset {stable} on"
            )),
            _ if copied != end => Some(format!(
                "the copy ends at {copied}, and the source at {end}"
            )),
            Some(epoch) => match epoch_end(&self.source, topic, at, epoch).await {
                Err(ClientError::NoCommonVersion { .. }) => None,
                found => divergence(epoch, copied, found.map_err(MirrorError::Source)?),
            },
            None => None,
        };
        Ok((end, obstacle.map(|it| format!("{topic}-{at}: {it}"))))
    }

    async fn look(&self, topics: &[MirroredTopic]) -> Result<Look, MirrorError> {
        let source = self
            .source_topics(Some(
                topics.iter().map(|it| it.link.topic.clone()).collect(),
            ))
            .await?;
        let mut look = Look::default();
        (look.groups, look.obstacles) = self.source_groups().await?;
        for MirroredTopic { link, partitions } in topics {
            if original(link, &source)?.partitions.len() != partitions.len()
                || link.phase == Phase::Rewinding
            {
                look.obstacles.push(format!(
                    "{} lacks partitions, or is being rewound",
                    link.topic
                ));
                continue;
            }
            let found = for_partitions(partitions.len(), async |at| {
                self.look_at_partition(&link.topic, at, &partitions[at as usize].0)
                    .await
            })
            .await?;
            for (at, (end, obstacle)) in (0..).zip(found) {
                look.ends.insert(TopicPartition::new(&link.topic, at), end);
                look.obstacles.extend(obstacle);
            }
        }
        for it in look.groups.iter().filter(|it| it.state != "Empty") {
            let group = self
                .source
                .describe_group(&it.group)
                .await
                .map_err(MirrorError::Source)?;
            // Members have no assignment during a rebalance.
            let mut assigned = group.members.iter().flat_map(|it| &it.assigned);
            if assigned.any(|it| look.ends.contains_key(it)) || group.state.contains("Rebalance") {
                look.obstacles.push(format!(
                    "group {} has members at the source; stop them",
                    it.group
                ));
            }
        }
        Ok(look)
    }

    /// Why the source is not as it was, or not ready.
    async fn changes_since(
        &self,
        first: &Look,
        topics: &[MirroredTopic],
    ) -> Result<Vec<String>, MirrorError> {
        let Look {
            ends, obstacles, ..
        } = self.look(topics).await?;
        Ok(ends
            .iter()
            .filter(|(at, end)| first.ends.get(at) != Some(end))
            .map(|(at, _)| format!("{at} still grows at the source; stop its producers"))
            .chain(obstacles)
            .collect())
    }

    async fn copy_the_rest(
        &self,
        names: &[String],
        first: &Look,
        topics: &[MirroredTopic],
    ) -> Result<Vec<String>, MirrorError> {
        let (groups, mut obstacles) = self.source_groups().await?;
        for it in &groups {
            let copied = async {
                self.commit(it, self.missing_offsets(it, &first.ends, true).await?)
                    .await
            };
            obstacles.extend(
                copied
                    .await
                    .err()
                    .map(|why| format!("group {}: {}", it.group, why.for_copier())),
            );
        }
        self.follow_security(Actor::User).await?;
        obstacles.extend(self.changes_since(first, topics).await?);
        if chosen(&describe(&self.local, &self.mirror.name).await?, names)?.len() > topics.len() {
            obstacles.push("the source has a new topic".into());
        }
        Ok(obstacles)
    }

    /// Promotes these topics or all, if the source is fully copied and stays unchanged for `quiet`.
    pub async fn try_promote(
        &self,
        names: &[String],
        quiet: Duration,
        is_dry_run: bool,
    ) -> Result<Attempt, MirrorError> {
        let (name, mut obstacles) = (&self.mirror.name, Vec::new());
        let mut all = describe(&self.local, name).await?;
        let is_finished = all
            .mirrors
            .iter()
            .any(|it| it.name == *name && it.state == State::Finished);
        if !is_dry_run && !is_finished {
            resume_held(&self.local, chosen(&all, names)?).await?;
            obstacles = self.follow_topics(true).await?;
            obstacles.retain(|it| {
                names.is_empty()
                    || names
                        .iter()
                        .any(|name| it.starts_with(&format!("topic {name}:")))
            });
            all = describe(&self.local, name).await?;
        }
        let topics = chosen(&all, names)?;
        self.check_security().await?;
        let first = self.look(&topics).await?;
        R::sleep(quiet).await;
        obstacles.extend(self.changes_since(&first, &topics).await?);
        if !obstacles.is_empty() {
            return Ok(Attempt::Waits(obstacles));
        }
        if is_dry_run {
            return Ok(Attempt::Ready(ends(&self.local, &topics).await));
        }
        set_phase(&self.local, &topics, Phase::Held).await?;
        match self.copy_the_rest(names, &first, &topics).await {
            Ok(obstacles) if obstacles.is_empty() => {
                release(&self.local, name, names).await.map(Attempt::Ready)
            }
            other => {
                set_phase(&self.local, &topics, Phase::Copying).await?;
                other.map(Attempt::Waits)
            }
        }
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
