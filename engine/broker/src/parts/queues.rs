//! Delivers records to share groups (KIP-932). docs/internals/queues.md has the design.
//!
//! ```text
//! connection ──request──> `session`  ──acknowledge, acquire──> `queue` ──load, save──> group coordinator
//!     `response` <────────────┘   ^──────────wake─────────────────┤ `chunks`, `scan`: reads the log
//!                                                                 └ `letters`: to the dead-letter topic
//! ```
//!
//! All of them exchange `mail`, which is handled at the end of a turn, so one save covers the turn.

mod chunks;
mod letters;
mod line;
pub mod mail;
mod measuring;
mod near_removal;
mod queue;
mod response;
mod scan;
mod session;
pub mod sessions;
mod table;

use highwater_base::allowance::Allowance;
use highwater_base::disk::DiskError;
use highwater_base::{BufferSlice, CoreId, ErrorCode, Now};
use highwater_groups::QueueCall;
use highwater_port::Outbox;
use highwater_store::LogId;

use crate::base::client_state::Limits;
use crate::base::jobs::Job;
use crate::base::message::Message;
use crate::core::Core;
use crate::parts::query::Queries;
use crate::parts::queues::mail::{Awaited, CALLS_MAX, Post, QueueContext, QueueMail};
use crate::parts::queues::measuring::Measurements;
use crate::parts::queues::response::send_response;
use crate::parts::queues::sessions::Sessions;
use crate::parts::queues::table::QueueTable;
use crate::policies::Policies;

/// The messages and steps of one turn.
const STEPS_MAX: usize = 128;

/// The share sessions and queues of one core.
pub struct Queues {
    post: Post,
    memory: Allowance,
    parts: Parts,
    /// When there is work. It is all that a core without share groups looks at.
    pub deadline_ns: Option<u64>,
}

struct Parts {
    sessions: Sessions,
    table: QueueTable,
    measurements: Measurements,
}

impl Queues {
    pub fn new(limits: &Limits) -> Queues {
        Queues {
            post: Post::default(),
            memory: Allowance::new(limits.group_bytes.clone()),
            parts: Parts {
                sessions: Sessions::default(),
                table: QueueTable::default(),
                measurements: Measurements::default(),
            },
            deadline_ns: None,
        }
    }

    pub fn receive(&mut self, mail: QueueMail) {
        self.post.inbox.push_back(mail);
        self.deadline_ns = Some(0);
    }

    /// [`Job::ShareQueues`] has got its slice, so the end of this turn continues the work.
    pub fn resume(&mut self) {
        self.deadline_ns = Some(0);
    }

    pub fn send(&mut self, core: &Core, to: CoreId, mail: QueueMail, out: &mut Outbox<Message>) {
        if to == core.id {
            self.receive(mail);
        } else {
            out.mail(to, Message::Queue(Box::new(mail)));
        }
    }

    pub fn called(&mut self, ticket: u64, result: Result<Vec<u8>, ErrorCode>) {
        self.receive(QueueMail::Called(ticket, result));
    }

    /// The groups and topics of some queues whose dead letters have waited for a while.
    pub fn stalled_letters(&self, core: &Core, now: Now) -> Vec<(String, String)> {
        self.parts.table.stalled_letters(core, now)
    }

    /// The same of some queues whose oldest jobs retention will soon remove.
    pub fn near_removal(&self, core: &Core, now: Now) -> Vec<(String, String)> {
        self.parts.table.near_removal.listed(core, now)
    }

    /// Something has happened to a log.
    #[inline]
    pub fn touch(&mut self, log: LogId) {
        let table = &mut self.parts.table;
        if !table.is_empty() {
            table.touch(log);
            if !table.touched.is_empty() {
                self.deadline_ns = Some(0);
            }
        }
    }

    pub fn read_done(
        &mut self,
        core: &Core,
        now: Now,
        queue: u64,
        result: Result<BufferSlice, DiskError>,
    ) {
        self.parts
            .table
            .readers
            .chunks
            .read_done(core, now, queue, result);
        self.parts.table.read_done(queue);
        self.deadline_ns = Some(0);
    }

    /// Handles the mail, and what is due.
    pub fn run(
        &mut self,
        now: Now,
        core: &mut Core,
        policies: &mut Policies,
        queries: &mut Queries,
        out: &mut Outbox<Message>,
    ) {
        let cx = &mut QueueContext {
            now,
            out,
            core,
            policies,
            queries,
            post: &mut self.post,
            memory: &mut self.memory,
        };
        let parts = &mut self.parts;
        parts.table.readers.chunks.expire(now);
        parts.table.scan(cx);
        let mut steps = 0;
        loop {
            let round = parts.round(cx);
            steps += round;
            if round == 0 || steps >= STEPS_MAX {
                break;
            }
        }

        // On an idle core the timer would bring the next turn only after a millisecond.
        if steps >= STEPS_MAX {
            core.jobs.request(Job::ShareQueues);
        }
        let has_more = steps >= STEPS_MAX || parts.table.readers.scan.is_some();
        let deadlines = [
            has_more.then_some(now.monotonic_ns + 1),
            parts.sessions.alarms.next_ns(),
            parts.table.alarms.next_ns(),
            parts.table.readers.chunks.deadline_ns(),
        ];
        self.deadline_ns = deadlines.into_iter().flatten().min();
    }
}

impl Parts {
    /// Gives each kind of work a bounded number of steps, and returns how many were taken.
    fn round(&mut self, cx: &mut QueueContext<'_>) -> usize {
        let mut steps = 0;
        while steps < STEPS_MAX
            && let Some(mail) = cx.post.inbox.pop_front()
        {
            self.receive(cx, mail);
            steps += 1;
        }
        while steps < 2 * STEPS_MAX
            && let Some(id) = self.sessions.alarms.pop_due(cx.now)
        {
            self.sessions.advance(cx, id);
            steps += 1;
        }
        while steps < 3 * STEPS_MAX
            && let Some(id) = self
                .table
                .alarms
                .pop_due(cx.now)
                .or_else(|| self.table.touched.pop_first())
        {
            self.table.advance(cx, id);
            steps += 1;
        }
        steps
    }

    fn receive(&mut self, cx: &mut QueueContext<'_>, mail: QueueMail) {
        let table = &mut self.table;
        match mail {
            QueueMail::Request(request) => self.sessions.request(cx, request),
            QueueMail::Response(response) => send_response(cx, response),
            QueueMail::Disconnected(core, connection) => {
                self.sessions.disconnected(cx, (core, connection))
            }
            QueueMail::Session(id, partition, message) => {
                self.sessions.receive(cx, id, partition, message)
            }
            QueueMail::Queue(holder, group, partition, message) => {
                table.receive(cx, holder, group, partition, message)
            }
            QueueMail::Leave(holder, group, from) => table.leave(cx, holder, group, from),
            QueueMail::Remind(reminder) if cx.post.awaited.len() < CALLS_MAX => cx.ask_leader(
                reminder.partition,
                QueueCall::Remind(reminder),
                Awaited::Nothing,
            ),
            // The next round repeats it.
            QueueMail::Remind(_) => {}
            QueueMail::Reminded(reminder) => table.reminded(cx, reminder),
            QueueMail::Found(id, result) => table.with(cx, id, |it, cx, _| it.found(cx, &result)),
            QueueMail::Measure(partitions, finish) => {
                self.measurements.begin(cx, partitions, finish)
            }
            QueueMail::Called(ticket, result) => {
                match cx.post.awaited.remove(&ticket).expect("a call ends once") {
                    Awaited::Load(id) => table.with(cx, id, |it, cx, _| it.loaded(cx, result)),
                    Awaited::Save(id, sequence) => {
                        table.with(cx, id, |it, cx, _| it.saved(cx, sequence, result.err()))
                    }
                    Awaited::Letters(id, offsets) => table.with(cx, id, |it, cx, _| {
                        it.letters_arrived(cx.now, &offsets, result.err())
                    }),
                    Awaited::Permit(id) => self.sessions.permit_decided(cx, id, result.err()),
                    Awaited::Nothing => {}
                    Awaited::End(id, partition) => {
                        self.measurements
                            .replied(cx, id, partition, &result.unwrap_or_default())
                    }
                }
            }
        }
    }
}
