//! One core's part of an erasure: its logs and its journal.

use std::ops::Range;

use highwater_base::Offset;
use highwater_base::mutants::mutant;
use highwater_store::{LogId, Store};
use highwater_tiering::host::Remainder;

use crate::base::erasure::{
    Bounds, COPIES_MAX, Extent, Findings, FoundCopy, Order, Place, Subject,
};
use crate::base::log_facts::Leadership;
use crate::base::shutdown::Stop;
use crate::core::Core;
use crate::parts::context::Context;

/// Reports what this core has left, and takes the next step towards its removal.
pub(super) fn inspect(cx: &mut Context<'_>, order: &Order) -> Findings {
    let mut findings = Findings::default();
    let mut note = |place, detail: &str| findings.copies.push(FoundCopy::new(place, None, detail));
    if cx.core.stop != Stop::Serving {
        note(Place::Replica, "the node is stopping");
        findings.is_in_transit = true;
        return findings;
    }

    if let Some(since_ns) = order.journal_since_ns
        && !mutant("K37")
        && !cx.core.store.wipe_journal_since(cx.now, since_ns)
    {
        let core = cx.core.id;
        note(
            Place::Journal,
            &format!("the journal of core {core} is not overwritten yet"),
        );
    }
    let is_in_transit = cx
        .core
        .store
        .topics_in_transit()
        .any(|id| order.subject.has(id));
    if is_in_transit {
        note(Place::Replica, "files are on their way to quarantine");
    }
    findings.is_in_transit = is_in_transit;

    inspect_logs(cx, order, &mut findings);
    findings
}

/// Adds the findings in this core's logs, if the order is about a live topic.
fn inspect_logs(cx: &mut Context<'_>, order: &Order, findings: &mut Findings) {
    let Subject::Topic {
        id,
        extents,
        log_starts,
        ..
    } = &order.subject
    else {
        return;
    };
    let Some(topic) = cx.core.table.by_id(*id).cloned() else {
        return;
    };
    let offline = topic.local_offline().map(|(partition, reason)| {
        FoundCopy::new(
            Place::Replica,
            Some(partition),
            format!("it is offline: {reason}"),
        )
    });
    findings.copies.extend(offline);

    for (partition, log) in topic.local_logs() {
        if order.executes {
            cx.core.store.remove_leftovers(log);
        }
        let extent = extents.get(&partition).copied();
        if extent.is_none() {
            findings
                .in_use
                .insert(partition, in_use(&cx.core.store, log));
        }
        if let Some(log_start) = log_starts.get(&partition) {
            findings
                .copies
                .extend(shared_files(cx.core, (partition, log), *log_start));
        }
        let extent = extent.unwrap_or_default();
        findings
            .copies
            .extend(inspect_log(cx, (partition, log), extent, order.executes));
    }

    // The client waits for the other copies, so the limit must not hide them.
    findings
        .copies
        .sort_by_key(|copy| copy.place == Place::SharedFile);
    findings.copies.truncate(COPIES_MAX);
}

/// The first segment and the first object of a partition, if a deletion or retention has ended inside them.
fn shared_files(
    core: &Core,
    (partition, log): (u32, LogId),
    first_kept: Offset,
) -> impl Iterator<Item = FoundCopy> + use<> {
    let shared = |kind: &str, offsets: Range<i64>| {
        let detail = format!(
            "{kind} has the deleted offsets {} to {}, and live ones before offset {}",
            offsets.start,
            first_kept.0 - 1,
            offsets.end
        );
        FoundCopy::new(Place::SharedFile, Some(partition), detail)
    };

    let is_divided =
        |offsets: &Range<Offset>| offsets.start < first_kept && first_kept < offsets.end;
    let segments = core
        .store
        .segments(log)
        .map(|it| it.base_offset..it.next_offset);
    let segment = segments
        .take_while(|offsets| offsets.start < first_kept)
        .find(is_divided)
        .map(|offsets| shared("a segment", offsets.start.0..offsets.end.0));

    let object = match core.tiers.remainder(log) {
        Remainder::None => None,
        Remainder::Unknown => Some(FoundCopy::new(
            Place::Bucket,
            Some(partition),
            "the leader has not dropped the deleted records yet",
        )),
        Remainder::InObject(offsets) => Some(shared("an object in the bucket", offsets)),
    };
    segment.into_iter().chain(object).filter(|_| !mutant("K40"))
}

fn in_use(store: &Store, log: LogId) -> Bounds {
    let live_start = store.live_start(log);
    let oldest = store.oldest_live_segment(log);
    let first_file = store.segments(log).next().map(|it| it.base_offset);
    let generation = store.generation_id(log);
    Bounds {
        live_from: oldest.map_or(live_start, |it| it.base_offset.min(live_start)),
        generation_base: generation.map_or(live_start, |id| id.base),
        generation_from: generation.and(first_file).unwrap_or_default(),
    }
}

/// `None` if no segment of the log can hold an erased value.
fn inspect_log(
    cx: &mut Context<'_>,
    (partition, log): (u32, LogId),
    extent: Extent,
    executes: bool,
) -> Option<FoundCopy> {
    let store = &cx.core.store;
    let copy = |detail: String| FoundCopy::new(Place::Replica, Some(partition), detail);
    let uncompacted = |compact_below| FoundCopy {
        compact_below,
        ..copy(format!(
            "it is not compacted up to offset {compact_below} yet"
        ))
    };

    let live_start = store.live_start(log);
    if live_start < extent.live_from() {
        return Some(uncompacted(extent.live_from()));
    }
    if store.committed_end(log) < extent.log_end {
        return Some(copy(format!(
            "it has not reached offset {} yet",
            extent.log_end
        )));
    }

    // A segment stays as a whole until compaction has passed its last record.
    match store.oldest_live_segment(log) {
        Some(oldest) if oldest.next_offset <= live_start => {
            let base = oldest.base_offset;
            return Some(copy(format!(
                "its segment at offset {base} is not removed yet"
            )));
        }
        Some(oldest) if oldest.base_offset < extent.live_from() => {
            return Some(uncompacted(oldest.next_offset));
        }
        Some(_) | None => {}
    }

    // Deleted records stay in the first file of a generation, until a pass rewrites it.
    let generation = store.generation_id(log)?;
    if store.segments(log).next()?.base_offset >= extent.log_start {
        return None;
    }
    let compaction = &mut cx.policies.compaction;
    let is_idle = compaction
        .figures_of(cx.core, log)
        .is_some_and(|it| !it.requested && it.percent.is_none() && it.blocked.is_none());
    if executes && is_idle && cx.core.logs[log].leadership == Leadership::Leads {
        compaction.cleaner.replace(log, generation);
    }
    Some(copy(
        "its compacted files still have deleted records".to_owned(),
    ))
}
