//! What a node copies beside records. The controller follows topics, ACLs and quotas, a coordinator its
//! groups, and a leader its log starts.

use std::rc::Rc;

use futures_util::future::join3;
use futures_util::{StreamExt, stream};
use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::calls::{DeleteRecords, FindCoordinator, ListedGroup, Target};
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::{MirroredTopic, Phase, State};

use crate::MirrorError;
use crate::copier::{Host, interval};
use crate::effects::deletes_with_source;
use crate::error::is_denial;
use crate::groups::Ends;
use crate::security::Actor;
use crate::session::{Duty, Session, Shared};
use crate::sites::{CALLS_AT_ONCE, Sites, stable_range};
use crate::topics::{original, settings_of};

/// The pause between two rounds, in intervals.
const PAUSE: u32 = 4;
/// Settings, ACLs and quotas are compared, and deferred deletions retried, in one of so many rounds.
const FULL_EVERY: u64 = 5;

pub(crate) async fn run<H: Host>(session: Rc<Session<H>>, sites: Sites<H::Runtime>) {
    let (session, sites) = (&*session, &sites);
    let is_running = session.mirror.state == State::Running;
    join3(
        repeat(session, async |round| {
            if is_running {
                follow_cluster(session, sites, round.is_multiple_of(FULL_EVERY)).await
            }
        }),
        repeat(session, async |_| {
            if is_running {
                session.note(Duty::Groups, follow_groups(session, sites).await)
            }
        }),
        repeat(session, async |round| {
            let cursors = Vec::from_iter(session.cursors.borrow().values().cloned());
            let is_full = round.is_multiple_of(FULL_EVERY);
            let denials: Vec<_> = stream::iter(&cursors)
                .map(|cursor| follow_bounds(sites, cursor, is_full))
                .buffer_unordered(CALLS_AT_ONCE)
                .collect()
                .await;
            // Only a full round retries the deletions that were denied.
            if is_full {
                session.note(Duty::Deletions, Ok(denials.into_iter().flatten().collect()));
            }
        }),
    )
    .await;
}

async fn repeat<H: Host>(session: &Session<H>, duty: impl AsyncFn(u64)) {
    for round in 0.. {
        duty(round).await;
        H::Runtime::sleep(interval::<H>(&session.topics()) * PAUSE).await;
    }
}

async fn follow_cluster<H: Host>(session: &Session<H>, sites: &Sites<H::Runtime>, is_full: bool) {
    if !sites
        .local
        .with_metadata(|it| it.controller_id())
        .is_some_and(|it| session.host.is_here(it))
    {
        return [Duty::Topics, Duty::Settings, Duty::Security]
            .into_iter()
            .for_each(|it| session.note(it, Ok(Vec::new())));
    }
    session.note(
        if is_full {
            Duty::Settings
        } else {
            Duty::Topics
        },
        sites.follow_topics(is_full).await,
    );
    if is_full {
        session.note(Duty::Security, sites.follow_security(Actor::Copier).await);
    }
}

/// The offsets of a recreated or truncated source mean other records, so such partitions are left out.
fn ends<H: Host>(session: &Session<H>) -> Ends {
    let source = session.source.borrow();
    let is_intact = |it: &&MirroredTopic| {
        it.link.phase == Phase::Copying
            && (**source)
                .as_ref()
                .is_ok_and(|source| original(&it.link, source).is_ok())
    };
    session
        .topics()
        .iter()
        .filter(is_intact)
        .flat_map(|topic| {
            (0..)
                .zip(&topic.partitions)
                .filter(|(_, (it, _))| it.stop.is_empty())
                .filter_map(|(at, (_, it))| {
                    Some((TopicPartition::new(&topic.link.topic, at), it.end?))
                })
        })
        .collect()
}

async fn follow_groups<H: Host>(
    session: &Session<H>,
    sites: &Sites<H::Runtime>,
) -> Result<Vec<String>, MirrorError> {
    let (ends, (groups, mut problems)) = (ends(session), sites.source_groups().await?);
    let follow = async |it: &ListedGroup| {
        if !session.host.is_here(
            sites
                .local
                .call(
                    Target::Any,
                    &FindCoordinator {
                        group: it.group.clone(),
                    },
                )
                .await?
                .id,
        ) {
            return Ok(());
        }
        sites
            .commit(it, sites.missing_offsets(it, &ends, false).await?)
            .await
    };
    let mut results = stream::iter(&groups)
        .map(async |it| {
            follow(it)
                .await
                .err()
                .map(|why| format!("group {}: {}", it.group, why.for_copier()))
        })
        .buffered(CALLS_AT_ONCE);
    while let Some(problem) = results.next().await {
        problems.extend(problem);
    }
    Ok(problems)
}

/// Deletes what the source has deleted, and measures the lag of a partition that is not being fetched. A
/// failure waits for the next round. Returns a note if the deletion is denied.
async fn follow_bounds<R: Runtime>(
    sites: &Sites<R>,
    cursor: &Shared,
    is_full: bool,
) -> Option<String> {
    let (identity, is_fetched, deleted) = {
        let it = cursor.borrow();
        (
            Rc::clone(&it.identity),
            it.position.is_some(),
            it.start..it.source_start.min(it.progress.end.unwrap_or(0)),
        )
    };
    let (topic, (_, partition)) = (&identity.topic, identity.key);
    if !is_fetched {
        if let Ok(offsets) = stable_range(&sites.source, topic, partition).await {
            cursor.borrow_mut().progress.source_end = Some(offsets.end);
        }
    } else if !deleted.is_empty() && (is_full || !cursor.borrow().defers_deletion) {
        let call = DeleteRecords {
            topic: topic.clone(),
            partition,
            before: deleted.end,
        };
        let result = delete(sites, &call).await;
        let mut cursor = cursor.borrow_mut();
        match result {
            Ok(is_deleted) => {
                cursor.defers_deletion = !is_deleted;
                if is_deleted {
                    cursor.start = deleted.end;
                }
            }
            Err(error) if is_denial(&error) => {
                cursor.defers_deletion = true;
                return Some(format!(
                    "topic {topic} keeps the records that the source has deleted; the mirror's owner needs \
                     Delete and DescribeConfigs on it"
                ));
            }
            Err(_) => {}
        }
    }
    None
}

/// Returns false if the copy keeps the records for now.
async fn delete<R: Runtime>(sites: &Sites<R>, call: &DeleteRecords) -> Result<bool, ClientError> {
    if !deletes_with_source(
        &sites.mirror,
        &settings_of(&sites.local, &call.topic).await?,
    ) {
        return Ok(false);
    }
    match sites.local.call(Target::Any, call).await {
        Err(error) if error.code() == Some(ErrorCode::PolicyViolation) => Ok(false),
        other => other.map(|_| true),
    }
}
