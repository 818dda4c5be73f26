//! Makes mirrored topics writable as they are. That is a failover, and the last step of a promotion.
//!
//! The controller keeps what the command prints, so a repetition prints the same: the ends in the metadata,
//! and the times and the account in its memory.

use std::collections::BTreeSet;

use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::mirror::account::{Entry, Report, SWITCH, Subject, Weight, limited};
use highwater_meta::mirror::{
    Checkpoint, Description, Loss, MirroredTopic, Phase, Progress, State, Step,
};

use crate::MirrorError;
use crate::account::{Account, current_reports};
use crate::bulk::partitions::{Bound, bounds};
use crate::bulk::take;
use crate::description::{chosen, describe};
use crate::sites::{change, change_in_pages};
use crate::status::rows;
use crate::survey::places;

/// Where a copy ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    pub topic: String,
    pub partition: i32,
    pub offset: Option<i64>,
    /// The copy has all that the source had acknowledged until then.
    pub complete_ms: Option<i64>,
}

/// The result of a promotion or a failover, or of its dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Switch {
    pub ends: Vec<End>,
    pub account: Account,
}

/// Whether both logs have the same records below the end of the copy.
pub(crate) fn agrees(checkpoint: &Checkpoint) -> bool {
    checkpoint.stop.is_empty() || checkpoint.loss == Loss::Found
}

fn ends<'a>(
    topics: impl IntoIterator<Item = &'a MirroredTopic>,
    end_of: impl Fn(&Checkpoint, &Progress) -> (Option<i64>, i64),
) -> Vec<End> {
    let mut all = Vec::new();
    for MirroredTopic { link, partitions } in topics {
        all.extend(
            (0..)
                .zip(partitions)
                .map(|(partition, (checkpoint, progress))| {
                    let (offset, complete_ms) = end_of(checkpoint, progress);
                    End {
                        topic: link.topic.clone(),
                        partition,
                        offset,
                        complete_ms: Some(complete_ms).filter(|ms| *ms > 0),
                    }
                }),
        );
    }
    all
}

/// What the promotion of topics that were measured to be complete would print.
pub(crate) fn planned(topics: &[MirroredTopic], account: Account) -> Switch {
    let ends = ends(topics, |_, progress| (progress.end, progress.at_ms));
    Switch { ends, account }
}

fn stored_entries(all: &Description) -> Option<&[Entry]> {
    all.reports
        .iter()
        .find(|it| it.node == SWITCH)
        .map(|it| &it.entries[..])
}

impl Switch {
    /// The switch of the released topics among these, or of all that are released.
    pub(crate) fn stored(all: &Description, names: &[String]) -> Switch {
        let is_chosen = |it: &&MirroredTopic| {
            it.link.phase == Phase::Released && (names.is_empty() || names.contains(&it.link.topic))
        };
        let ends = ends(
            all.topics.iter().filter(is_chosen),
            |checkpoint, progress| {
                let has_begun = checkpoint.agreed_end > 0 || checkpoint.current_ms > 0;
                let agreed = (agrees(checkpoint) && has_begun).then_some(checkpoint.agreed_end);
                (agreed.or(progress.end), progress.complete_ms)
            },
        );

        let lost = "the controller no longer has the account of the switch";
        let lost = [Entry::new(Subject::Records, Weight::Note, lost).unknown()];
        let account = Account::from_iter(stored_entries(all).unwrap_or(&lost).iter().cloned());
        Switch {
            ends,
            account: account.about(names),
        }
    }
}

pub(crate) async fn set_phase<R: Runtime>(
    local: &Client<R>,
    topics: &[MirroredTopic],
    phase: Phase,
) -> Result<(), ClientError> {
    let Some(first) = topics.first() else {
        return Ok(());
    };
    let names = Vec::from_iter(topics.iter().map(|it| it.link.topic.clone()));
    change_in_pages(local, &first.link.mirror, &names, |it| {
        Step::SetPhase(it, phase)
    })
    .await
}

/// Replaces the reported ends of the copies with those that their leaders have now. Returns the entries of
/// the topics whose leaders do not respond.
async fn read_ends<R: Runtime>(local: &Client<R>, topics: &mut [MirroredTopic]) -> Vec<Entry> {
    let all = Vec::from_iter(topics.iter().flat_map(places));
    let mut found = bounds(local, &all, Bound::End).await;

    let mut entries = Vec::new();
    let partitions = topics.iter_mut().flat_map(|it| &mut it.partitions);
    for (at, (_, progress)) in all.iter().zip(partitions) {
        // Without a leader the last report counts, or all history would seem diverged on the way back.
        match take(&mut found, at) {
            Ok(end) => progress.end = Some(end),
            Err(_) => {
                let text = "a leader does not respond, so the copy may end later than it says here";
                entries.push(
                    Entry::new(Subject::Records, Weight::Fault, text)
                        .of_topic(&at.topic)
                        .unknown(),
                );
            }
        }
    }
    entries
}

/// Keeps an account for repetitions of the command, beside the entries of topics that were released before.
/// Returns false if the cluster cannot keep one.
async fn keep_account<R: Runtime>(
    local: &Client<R>,
    (mirror, all): (&str, &Description),
    account: &Account,
) -> Result<bool, ClientError> {
    let links = all.topics.iter().map(|it| &it.link);
    let released = BTreeSet::from_iter(
        links
            .filter(|it| it.phase == Phase::Released)
            .map(|it| &it.topic),
    );
    let earlier = stored_entries(all).into_iter().flatten();
    let earlier =
        earlier.filter(|entry| entry.topic.as_ref().is_some_and(|it| released.contains(it)));

    let report = Report {
        node: SWITCH,
        entries: limited(earlier.chain(account.entries()).cloned().collect()),
        ..Report::default()
    };
    match change(local, mirror, Step::Account(report)).await {
        Err(error) if error.code() == Some(ErrorCode::InvalidRequest) => Ok(false),
        result => result.map(|()| true),
    }
}

/// Releases these topics. Without names that is all of them, and the mirror finishes.
pub(crate) async fn release<R: Runtime>(
    local: &Client<R>,
    mirror: &str,
    names: &[String],
    account: Account,
) -> Result<Switch, MirrorError> {
    if names.is_empty() {
        change(local, mirror, Step::SetState(State::Finished)).await?;
    }
    let all = describe(local, mirror).await?;
    let mut topics = chosen(&all, names)?;

    // The ends are read before any producer can move them. A batch in flight may still follow, which only
    // makes the way back copy more.
    let unread = read_ends(local, &mut topics).await;
    let account = Account::from_iter(account.entries().iter().cloned().chain(unread));
    let (mut agreed, mut diverged) = (Vec::new(), Vec::new());
    for MirroredTopic { link, partitions } in
        topics.iter().filter(|it| it.link.phase != Phase::Rewinding)
    {
        for (index, (stored, progress)) in (0..).zip(partitions) {
            // Its end is none that a way back may rely on, so only the controller's memory gets it.
            if !agrees(stored) {
                diverged.push(((link.id, index), progress.clone()));
                continue;
            }
            let checkpoint = Checkpoint {
                agreed_end: progress.end.unwrap_or(0),
                current_ms: stored
                    .current_ms
                    .max(progress.current_ms)
                    .max(progress.complete_ms),
                ..Checkpoint::default()
            };
            agreed.push(((link.id, index), checkpoint));
        }
    }
    change_in_pages(local, mirror, &agreed, Step::Checkpoints).await?;
    change_in_pages(local, mirror, &diverged, Step::Report).await?;
    let is_kept = keep_account(local, (mirror, &all), &account).await?;
    set_phase(local, &topics, Phase::Released).await?;

    let after = describe(local, mirror).await?;
    let mut switch = Switch::stored(&after, names);
    if !is_kept || stored_entries(&after).is_none() {
        switch.account = account;
    }
    Ok(switch)
}

/// A failover does not ask the source, so its account ends with what the nodes last saw.
fn failover_account(all: &Description, mirror: &str, names: &[String], now_ms: i64) -> Account {
    let reports = current_reports(all, mirror);
    let topics_ms = reports.iter().filter_map(|it| it.topics_ms).max();
    let compared_ms = reports
        .iter()
        .map(|it| it.groups_ms)
        .chain([topics_ms])
        .min()
        .flatten();

    let mut text =
        "the source is not asked, so records after a partition's time may be lost too".to_owned();
    if let Some(age_ms) = compared_ms.map(|ms| now_ms.saturating_sub(ms).max(0)) {
        text += &format!(
            "; topics and group offsets are those of {} s before the failover",
            age_ms / 1000 + 1
        );
    }
    let unasked = Entry::new(Subject::Records, Weight::Note, text).unknown();
    let reported = Account::reported(all, mirror, now_ms);
    Account::from_iter(reported.entries().iter().cloned().chain([unasked])).about(names)
}

/// What some copies lack, as far as the nodes have seen the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shortfall {
    pub offsets: u64,
    /// A partition is not measured, has stopped or fails, so it may lack more.
    pub is_partial: bool,
}

impl Shortfall {
    /// Counts for these topics of the mirror that `all` describes.
    pub async fn of<R: Runtime>(
        local: &Client<R>,
        (mirror, all): (&str, &Description),
        mut topics: Vec<MirroredTopic>,
    ) -> Shortfall {
        let mut shortfall = Shortfall {
            offsets: 0,
            is_partial: !read_ends(local, &mut topics).await.is_empty(),
        };
        let chosen = Description {
            mirrors: all.mirrors.clone(),
            topics,
            ..Description::default()
        };
        for row in rows(&chosen, mirror, local.now().wall_ms) {
            shortfall.offsets = shortfall
                .offsets
                .saturating_add(row.lag_records.unwrap_or(0) as u64);
            shortfall.is_partial |= row.lag_records.is_none() || row.problem.is_some();
        }
        shortfall
    }
}

/// Makes these topics or all writable, without asking the source.
pub async fn fail_over<R: Runtime>(
    local: &Client<R>,
    mirror: &str,
    names: &[String],
    is_dry_run: bool,
) -> Result<Switch, MirrorError> {
    let mut all = describe(local, mirror).await?;
    let mut topics = chosen(&all, names)?;
    let is_finished = all
        .mirrors
        .iter()
        .any(|it| it.name == mirror && it.state == State::Finished);
    if topics.is_empty() && (is_finished || !names.is_empty()) {
        return Ok(Switch::stored(&all, names));
    }
    if let Some(it) = topics
        .iter()
        .find(|it| it.link.phase == Phase::Rewinding && names.is_empty())
    {
        return Err(MirrorError::Other(format!(
            "{} is being rewound and may be incomplete; repeat `highwater mirror create`, or name it \
             with --topic",
            it.link.topic
        )));
    }

    // An interrupted failover has finished the mirror already, and the last reports of the nodes still
    // count.
    all.mirrors
        .iter_mut()
        .filter(|it| it.state == State::Finished)
        .for_each(|it| it.state = State::Running);
    let account = failover_account(&all, mirror, names, local.now().wall_ms);
    if !is_dry_run {
        return release(local, mirror, names, account).await;
    }

    let unread = read_ends(local, &mut topics).await;
    Ok(Switch {
        ends: ends(&topics, |_, progress| (progress.end, progress.complete_ms)),
        account: account.entries().iter().cloned().chain(unread).collect(),
    })
}
