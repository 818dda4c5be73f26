//! DeleteRecords at the leader: checks the offset and the retention floor, and queues the deletion for the
//! metadata.

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now, Offset};
use highwater_meta::change::Deletion;
use highwater_meta::controller::floor::violation;
use highwater_port::Outbox;
use highwater_store::LogId;

use super::Queries;
use super::ages::AgeSearch;
use crate::base::message::{Message, QueryResult, ReplyTo};
use crate::base::reads::PendingTrim;
use crate::core::Core;

/// The `retention.floor.ms` of a log's topic.
pub(super) fn floor_of(core: &Core, log: LogId) -> i64 {
    let topic = core
        .store
        .key(log)
        .and_then(|key| core.image.topic(key.topic_id));
    topic.map_or(0, |topic| topic.config.floor_ms)
}

/// The first offset that a request keeps. -1 stands for the high-water mark.
pub(super) fn first_kept(core: &Core, log: LogId, offset: i64) -> Result<Offset, ErrorCode> {
    let high_watermark = core.store.committed_end(log);
    match offset {
        -1 => Ok(high_watermark),
        0.. if offset <= high_watermark.0 => Ok(Offset(offset)),
        _ => Err(ErrorCode::OffsetOutOfRange),
    }
}

/// Why the floor forbids deleting the records before `before`, given the first offset that is too young.
pub(super) fn objection(
    core: &Core,
    log: LogId,
    before: Offset,
    young: Offset,
) -> Option<Box<str>> {
    let start = core.log_start(log).0;
    let holes = core.store.all_holes(log);
    let hole = holes
        .iter()
        .find(|hole| hole.from.max(start) < hole.to.min(before.0));

    let (topic, partition) = core.name_of(log);
    let problem = match hole {
        Some(hole) => format!(
            "and the age of the corrupt offsets {} to {} of partition {partition} is unknown",
            hole.from,
            hole.to - 1
        ),
        None if young < before => format!(
            "and the record at offset {} of partition {partition} is younger; delete only those before it",
            young.0
        ),
        None => return None,
    };
    Some(violation(topic, floor_of(core, log), &problem).into())
}

impl Queries {
    pub(super) fn delete_records(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        log: LogId,
        offset: i64,
        now: Now,
        out: &mut Outbox<Message>,
    ) -> Option<QueryResult> {
        let offset = match first_kept(core, log, offset) {
            Ok(offset) => offset,
            Err(code) => return Some(QueryResult::Error(code)),
        };
        if offset <= core.store.log_start(log).min(core.log_start(log)) {
            return Some(QueryResult::LogStart(core.log_start(log)));
        }

        let floor_ms = floor_of(core, log);
        if floor_ms == 0 || mutant("O67") {
            self.begin_trim(core, reply_to, log, offset);
            return None;
        }

        let then = Box::new(move |queries: &mut Queries, core: &mut Core, young| {
            // The search says nothing about a floor that was raised meanwhile. The client retries.
            if floor_of(core, log) > floor_ms {
                return Some(QueryResult::Error(ErrorCode::OffsetNotAvailable));
            }
            if let Some(message) = objection(core, log, offset, young) {
                return Some(QueryResult::Protected(message));
            }
            queries.begin_trim(core, reply_to, log, offset);
            None
        });
        let since_ms = now.wall_ms.saturating_sub(floor_ms);
        self.search_age(
            core,
            AgeSearch {
                reply_to,
                log,
                since_ms,
                then,
            },
            out,
        );
        None
    }

    fn begin_trim(&mut self, core: &Core, reply_to: ReplyTo, log: LogId, offset: Offset) {
        self.record_deletion(core, log, offset);
        self.trims[log].push(PendingTrim {
            reply_to,
            offset,
            is_recorded: false,
        });
    }

    /// Asks the metadata to record that a log starts at `offset`. The caller has applied the floor.
    pub fn record_deletion(&mut self, core: &Core, log: LogId, offset: Offset) {
        let key = core.store.key(log).expect("it is led here");
        let (topic_id, partition) = (key.topic_id, key.partition.0);
        let floor_ms = floor_of(core, log);

        let first = Deletion {
            topic_id,
            partition,
            before: 0,
            floor_ms,
        };
        let deletion = self.deletions.entry((topic_id, partition)).or_insert(first);
        deletion.before = deletion.before.max(offset.0);
        deletion.floor_ms = deletion.floor_ms.min(floor_ms);
    }

    /// The deletions since the last call, if there were any.
    #[inline]
    pub fn take_deletions(&mut self) -> Option<Vec<Deletion>> {
        (!self.deletions.is_empty())
            .then(|| std::mem::take(&mut self.deletions).into_values().collect())
    }
}
