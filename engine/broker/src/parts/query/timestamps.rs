//! The timestamps of records, for the operations thread: what the lag of a group is in time.
//!
//! They are look-ups like those of ListOffsets, and may wait for the disk or for an unpacker. It is the one
//! question of that thread which is not answered at once; the thread asks for few records at a time.

use highwater_base::{CoreId, Offset, Timestamp};
use highwater_ops::figures::NextRecord;
use highwater_ops::{Answer, OpenQuestion};
use highwater_port::Outbox;
use highwater_store::LogId;

use super::Queries;
use super::look_up::look_up;
use crate::base::message::{Message, QueryResult, ReplyTo};
use crate::base::slab::Key;
use crate::base::timestamp_lookup::TimeSearch;
use crate::core::Core;

/// Stands for the operations thread where a reply names the core that it goes to.
pub(super) const OPERATIONS_THREAD: CoreId = CoreId(u16::MAX);
/// The same for a search of the broker itself.
pub(super) const OWN_SEARCH: CoreId = CoreId(u16::MAX - 1);

/// A question whose look-ups have not all ended.
#[derive(Debug)]
pub(super) struct PendingTimestamps {
    open: OpenQuestion,
    asked_ms: Timestamp,
    timestamps: Vec<NextRecord>,
    missing: usize,
}

impl PendingTimestamps {
    fn answer(self) {
        self.open.answer(Answer::Timestamps {
            now_ms: self.asked_ms,
            timestamps: self.timestamps,
        });
    }
}

impl Queries {
    /// Searches a log for the broker itself. [`Message::Found`] follows.
    pub fn search(
        &mut self,
        core: &mut Core,
        ticket: u64,
        log: LogId,
        search: TimeSearch,
        out: &mut Outbox<Message>,
    ) {
        let reply_to = ReplyTo {
            core: OWN_SEARCH,
            ticket,
            index: 0,
        };
        if let Some(reply) = look_up(core, reply_to, log, search, out) {
            self.reply(core, reply_to, reply, out);
        }
    }

    /// Answers with the timestamps of these records; `None` stands for one of another core.
    pub fn look_up_timestamps(
        &mut self,
        core: &mut Core,
        (open, asked_ms): (OpenQuestion, Timestamp),
        records: &[Option<(LogId, Offset)>],
        out: &mut Outbox<Message>,
    ) {
        let pending = PendingTimestamps {
            open,
            asked_ms,
            timestamps: vec![NextRecord::Unknown; records.len()],
            missing: records.iter().flatten().count(),
        };
        if pending.missing == 0 {
            return pending.answer();
        }
        let ticket = self.timestamps.insert(pending).to_ticket();
        for (index, record) in records.iter().enumerate() {
            let Some((log, offset)) = *record else {
                continue;
            };
            let reply_to = ReplyTo {
                core: OPERATIONS_THREAD,
                ticket,
                index: index as u32,
            };
            let offset = offset.max(core.log_start(log));
            let search = TimeSearch::at_offset(offset);
            if offset >= core.store.committed_end(log) {
                self.note_next_record(reply_to, NextRecord::Absent);
            } else if let Some(reply) = look_up(core, reply_to, log, search, out) {
                self.timestamp_found(reply_to, &reply);
            }
        }
    }

    /// One look-up has ended.
    pub(super) fn timestamp_found(&mut self, to: ReplyTo, reply: &QueryResult) {
        let next = match *reply {
            QueryResult::Offset { offset: ..0, .. } => NextRecord::Absent,
            QueryResult::Offset {
                timestamp: timestamp @ 0..,
                ..
            } => NextRecord::At(timestamp),
            QueryResult::Offset { .. }
            | QueryResult::EpochEnd { .. }
            | QueryResult::LogStart(_)
            | QueryResult::Producers(_)
            | QueryResult::Forecast(_)
            | QueryResult::Protected(_)
            | QueryResult::LogSize { .. }
            | QueryResult::Offline(_)
            | QueryResult::Error(_) => NextRecord::Unknown,
        };
        self.note_next_record(to, next);
    }

    fn note_next_record(&mut self, to: ReplyTo, next: NextRecord) {
        let key = Key::from_ticket(to.ticket);
        let pending = self.timestamps.get_mut(key);
        let pending = pending.expect("a question stays until all its look-ups have ended");
        pending.timestamps[to.index as usize] = next;
        pending.missing -= 1;
        if pending.missing == 0
            && let Some(pending) = self.timestamps.remove(key)
        {
            pending.answer();
        }
    }
}
