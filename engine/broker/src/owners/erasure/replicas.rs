//! One core's part of an erasure: its logs and its journal.

use highwater_base::mutants::mutant;
use highwater_store::{LogId, Store};

use crate::base::erasure::{
    Bounds, COPIES_MAX, Extent, Findings, FoundCopy, Order, Place, Subject,
};
use crate::base::log_facts::Leadership;
use crate::base::shutdown::Stop;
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

    let Subject::Topic { id, extents, .. } = &order.subject else {
        return findings;
    };
    let Some(topic) = cx.core.table.by_id(*id).cloned() else {
        return findings;
    };
    let offline = topic.local_offline().map(|(partition, reason)| {
        FoundCopy::new(
            Place::Replica,
            Some(partition),
            format!("it is offline: {reason}"),
        )
    });
    let online = topic.local_logs().filter_map(|(partition, log)| {
        if order.executes {
            cx.core.store.remove_leftovers(log);
        }
        let extent = extents.get(&partition).copied().unwrap_or_else(|| {
            findings
                .in_use
                .insert(partition, in_use(&cx.core.store, log));
            Extent::default()
        });
        inspect_log(cx, (partition, log), extent, order.executes)
    });
    findings
        .copies
        .extend(offline.chain(online).take(COPIES_MAX));
    findings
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
