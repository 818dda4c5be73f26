//! What a node copies beside records. The controller follows topics, ACLs and quotas, a coordinator its
//! groups, and a leader its log starts.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join, join3};
use highwater_client::driver::Runtime;
use highwater_client::group::TopicPartition;
use highwater_meta::mirror::account::{History, Subject};
use highwater_meta::mirror::{Phase, State};

use crate::MirrorError;
use crate::bulk::partitions::{Bound, bounds};
use crate::bulk::{pipelined, take};
use crate::copier::{Host, interval};
use crate::findings::Duty;
use crate::groups::{Ends, GroupSurvey};
use crate::history::Starts;
use crate::security::Actor;
use crate::session::{Session, Shared};
use crate::sites::{Action, Sites};
use crate::topics::original;

/// The pause between two rounds, in intervals.
const PAUSE: u32 = 4;
/// Settings, ACLs and quotas are compared, and deferred deletions retried, in one of so many rounds.
const FULL_EVERY: u32 = 5;
/// But at most once in this time for each topic, whose settings are about 2 kB.
const FULL_PAUSE_PER_TOPIC: Duration = Duration::from_millis(200);

pub(crate) async fn run<H: Host>(session: Rc<Session<H>>) {
    let session = &*session;
    let has_duties = session.mirror.state == State::Running && session.is_first();
    let of_cluster = repeat(session, async |sites, is_full| {
        if has_duties {
            follow_cluster(session, sites, is_full).await;
        }
    });
    let of_groups = repeat(session, async |sites, is_full| {
        if has_duties && let Err(error) = follow_groups(session, sites, is_full).await {
            session.note(Duty::Groups, Err(error));
        }
    });
    let of_logs = repeat(session, async |sites, is_full| {
        let cursors = session
            .cursors
            .borrow()
            .values()
            .cloned()
            .collect::<Vec<_>>();
        let (fetched, others): (Vec<_>, Vec<_>) = cursors
            .into_iter()
            .partition(|it| it.borrow().position.is_some());
        join(
            follow_starts(sites, &fetched, is_full),
            measure(sites, &others),
        )
        .await;
    });
    join3(of_cluster, of_groups, of_logs).await;
}

/// The duty's second argument is true in a full round.
async fn repeat<H: Host>(session: &Session<H>, duty: impl AsyncFn(&Sites<H::Runtime>, bool)) {
    let mut full_at_ns = 0;
    loop {
        let Some(sites) = session.sites() else {
            H::Runtime::sleep(H::INTERVAL).await;
            continue;
        };
        let is_full = session.now().reached(full_at_ns);
        duty(&sites, is_full).await;

        let topics = session.topics();
        let pause = interval::<H>(&topics) * PAUSE;
        if is_full {
            let full_pause = (pause * FULL_EVERY).max(FULL_PAUSE_PER_TOPIC * topics.len() as u32);
            full_at_ns = session.now().plus_ms(full_pause.as_millis() as u64);
        }
        H::Runtime::sleep(pause).await;
    }
}

async fn follow_cluster<H: Host>(session: &Session<H>, sites: &Sites<H::Runtime>, is_full: bool) {
    let controller = sites.local.with_metadata(|it| it.controller_id());
    if !controller.is_some_and(|it| session.host.is_here(it)) {
        return session.forget(&[
            Duty::Topics,
            Duty::Settings,
            Duty::Security,
            Duty::Visibility,
        ]);
    }

    // A new controller has no findings about the settings yet.
    let is_full = is_full || !session.has_compared_topics();
    match sites.follow_topics(is_full, Action::Apply).await {
        Ok(entries) => {
            let (settings, topics) = entries
                .into_iter()
                .partition(|it| it.subject == Subject::Settings);
            session.note(Duty::Topics, Ok(topics));
            if is_full {
                session.note(Duty::Settings, Ok(settings));
            }
        }
        Err(error) => return session.note(Duty::Topics, Err(error)),
    }
    if is_full {
        session.note(Duty::Visibility, Ok(sites.hidden().await));
        session.note(Duty::Security, sites.follow_security(Actor::Copier).await);
    }
}

/// The offsets of a truncated source mean other records, so stopped partitions are left out.
fn ends<H: Host>(session: &Session<H>) -> Ends {
    let mut ends = Ends::new();
    for topic in session
        .topics()
        .iter()
        .filter(|it| it.link.phase == Phase::Copying)
    {
        for (index, (checkpoint, progress)) in (0..).zip(&topic.partitions) {
            let end = progress.end.filter(|_| checkpoint.stop.is_empty());
            ends.extend(end.map(|end| (TopicPartition::new(&topic.link.topic, index), end)));
        }
    }
    ends
}

/// Drops the missing offsets of the topics that the source has created again, which mean other records.
async fn drop_recreated<H: Host>(
    session: &Session<H>,
    sites: &Sites<H::Runtime>,
    survey: &mut GroupSurvey,
) -> Result<(), MirrorError> {
    let missing = survey.pairs.iter().flat_map(|it| it.missing.keys());
    let names = BTreeSet::from_iter(missing.map(|at| at.topic.clone()));
    if names.is_empty() {
        return Ok(());
    }

    let source = sites.source_topics(Some(Vec::from_iter(names))).await?;
    let topics = session.topics();
    let links = topics.iter().map(|it| &it.link);
    let intact = links.filter(|it| original((&it.topic, it.source_id), &source).is_ok());
    let intact = BTreeSet::from_iter(intact.map(|it| &it.topic));
    for pair in &mut survey.pairs {
        pair.missing.retain(|at, _| intact.contains(&at.topic));
    }
    Ok(())
}

async fn follow_groups<H: Host>(
    session: &Session<H>,
    sites: &Sites<H::Runtime>,
    is_full: bool,
) -> Result<(), MirrorError> {
    let is_here = |coordinator| session.host.is_here(coordinator);
    let ends = ends(session);
    let mut survey = sites.survey_groups(&ends, is_here, false).await?;
    drop_recreated(session, sites, &mut survey).await?;

    // A group gets its settings together with its first offsets.
    let is_new = survey
        .pairs
        .iter()
        .any(|it| it.ours.offsets.is_empty() && !it.missing.is_empty());
    if is_full || is_new {
        let entries = sites.follow_group_settings(&survey, Action::Apply).await;
        session.note(Duty::GroupSettings, Ok(entries));
    }

    let failures = sites.copy_offsets(&survey.pairs).await;
    survey.entries.extend(failures);
    if is_full || is_new {
        let topics = session.topics();
        let removals =
            sites.follow_group_removals(&survey, (&topics, &ends), Actor::Copier, is_here);
        session.note(Duty::GroupRemovals, removals.await);
    }
    session.note(Duty::Groups, Ok(survey.entries));
    Ok(())
}

fn places(cursors: &[Shared]) -> Vec<TopicPartition> {
    cursors
        .iter()
        .map(|it| it.borrow().identity.place())
        .collect()
}

/// Measures the lag of partitions that are not being fetched. A failure waits for the next round.
async fn measure<R: Runtime>(sites: &Sites<R>, cursors: &[Shared]) {
    let places = places(cursors);
    let of_source = |bound| bounds(&sites.source, &places, bound);
    let mut ends = bounds(&sites.local, &places, Bound::End).await;
    let (mut stable, mut high) = join(of_source(Bound::StableEnd), of_source(Bound::End)).await;
    for (cursor, at) in cursors.iter().zip(&places) {
        let mut cursor = cursor.borrow_mut();
        // A new leader has only its predecessor's last report.
        cursor.progress.end = cursor.progress.end.max(take(&mut ends, at).ok());
        if let (None, Ok(stable), Ok(high)) =
            (cursor.position, take(&mut stable, at), take(&mut high, at))
        {
            cursor.progress.source_end = Some(stable);
            cursor.progress.source_high = Some(high);
        }
    }
}

/// Compares the starts of the partitions that are being fetched, and deletes what the source has deleted.
async fn follow_starts<R: Runtime>(sites: &Sites<R>, cursors: &[Shared], is_full: bool) {
    let places = places(cursors);
    let mut local = bounds(&sites.local, &places, Bound::Start).await;

    // Only a full round looks again at starts that have not moved, which retries their deletions.
    let (mut due, mut by_place) = (BTreeMap::new(), BTreeMap::new());
    for (shared, at) in cursors.iter().zip(places) {
        let cursor = shared.borrow();
        let Some((copy, row)) = take(&mut local, &at).ok().zip(cursor.last_row()) else {
            continue;
        };
        let starts = Starts::new(
            copy,
            row.log_start_offset.max(0),
            cursor.progress.end.unwrap_or(copy),
        );
        if is_full
            || cursor.judged_starts != Some(starts)
            || cursor.progress.history == History::Unknown
        {
            due.insert(at.clone(), starts);
            by_place.insert(at, shared);
        }
    }

    let verdicts = sites.judge_starts(&due).await;
    pipelined(verdicts, async |(at, verdict)| {
        let mut history = verdict.history;
        if verdict.deletes {
            let after = sites.delete_before(&at, due[&at].source).await;
            // A denial does not matter for records that the copy's own retention is about to delete.
            history = after
                .filter(|_| history != History::Same)
                .unwrap_or(history);
        }
        let mut cursor = by_place[&at].borrow_mut();
        cursor.progress.history = history;
        cursor.judged_starts = (history != History::Purging).then_some(due[&at]);
    })
    .await;
}
