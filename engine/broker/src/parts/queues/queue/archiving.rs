//! Archives dead records. With a dead-letter topic that takes three commits in order: the state that has
//! them as dead, their letters, and the state without them. A failover in between repeats the letters.

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now};
use highwater_groups::{DeadLetter, QueueCall};
use highwater_meta::Topic;
use highwater_meta::config::group::{COPIES_DEAD_LETTERS, DEAD_LETTER_TOPIC};
use highwater_meta::image::delegations::Work;
use highwater_security::acl::{Operation, ResourceType};
use highwater_security::authorizer::Mode;

use crate::base::envelope::Address;
use crate::core::Core;
use crate::core::access::delegation::has_rights;
use crate::parts::queues::letters::{Letters, Missing};
use crate::parts::queues::mail::{Awaited, QueueContext};
use crate::parts::queues::queue::{Queue, Readers};
use crate::parts::queues::scan::{Goal, Scan};

const LETTERS_MAX: usize = 500;
const RETRY_MS: u64 = 500;
const WARNING_INTERVAL_MS: u64 = 60_000;

#[derive(Default)]
pub(super) struct Archiving {
    /// The next letters, and the save that has them as dead.
    chosen: VecDeque<DeadLetter>,
    save: i64,
    /// A batch is being built or sent, of this size.
    is_busy: bool,
    pub bytes: usize,
    pub paused_until_ns: u64,
    warns_at_ns: u64,
    /// Since when every attempt to write letters has failed.
    failing_since: Option<Now>,
    /// The writes that have failed. Each moves the letters on to another partition.
    failures: u32,
}

impl Archiving {
    /// Returns true once in an interval.
    fn take_warning(&mut self, now: Now) -> bool {
        let is_due = now.reached(self.warns_at_ns);
        if is_due {
            self.warns_at_ns = now.plus_ms(WARNING_INTERVAL_MS);
        }
        is_due
    }
}

/// The first partition from a preferred one on whose leader is within reach; without any, the preferred
/// one.
fn destination(core: &Core, topic: &Topic, preferred: u32) -> Address {
    let count = topic.partitions;
    let has_leader = |number: &i32| core.leading_broker(topic, *number as u32).is_some();
    let mut numbers = (0..count).map(|step| ((preferred % count + step) % count) as i32);
    (
        topic.id,
        numbers
            .find(has_leader)
            .unwrap_or((preferred % count) as i32),
    )
}

impl Queue {
    pub(super) fn archive(&mut self, cx: &mut QueueContext<'_>, readers: &mut Readers) {
        if self.archiving.is_busy || self.window.dead().next().is_none() {
            return;
        }
        let image = &cx.core.image;
        let name = image.group_text(&self.group, &DEAD_LETTER_TOPIC);
        let (topic, partition) = cx.core.name_of(self.log);
        // A letter of a letter would come back to the same group for ever.
        if name.is_empty() || name == topic {
            self.archiving.chosen.clear();
            self.archiving.failing_since = None;
            return self.window.archive(0..i64::MAX);
        }
        if self.archiving.chosen.is_empty() {
            self.archiving
                .chosen
                .extend(self.window.dead().take(LETTERS_MAX));
            self.archiving.save = self.covering_save();
        }
        if self.committed < self.archiving.save || !cx.now.reached(self.archiving.paused_until_ns) {
            return;
        }
        let copies = image.group_text(&self.group, &COPIES_DEAD_LETTERS) == "true";
        if let Err(why) = self.check_owner(cx.core, cx.now, [topic, name], copies) {
            return self.pause_letters(cx.now, &why);
        }
        let Some(to) = image.dead_letter_topic(name) else {
            return self.pause_letters(cx.now, "the topic is missing or compacted");
        };
        let mut letters = Letters {
            to: destination(
                cx.core,
                to,
                self.archiving.failures.wrapping_add(partition as u32),
            ),
            group: Arc::clone(&self.group),
            topic: topic.into(),
            partition,
            now_ms: cx.now.wall_ms,
            message_bytes_max: to.config.max_message_bytes,
            segment_bytes: to.config.segment_bytes as usize,
            open: self.archiving.chosen.clone(),
            written: Vec::new(),
            batch: Default::default(),
            needs_codec: None,
            packed: None,
        };
        if copies {
            letters.write_before(cx.core.log_start(self.log).0, Missing::Removed);
        } else {
            letters.write_before(i64::MAX, Missing::NotCopied);
        }
        self.fill_letters(cx, readers, letters);
    }

    /// Posts the letters that are written, or else begins to read the records of the next ones.
    fn fill_letters(&mut self, cx: &mut QueueContext<'_>, readers: &mut Readers, letters: Letters) {
        if !letters.written.is_empty() {
            return self.post_letters(cx, letters);
        }
        match readers.chunks.read(
            cx,
            self.id,
            (self.log, self.partition),
            letters.open[0].offset,
        ) {
            Ok(Some(chunk)) if readers.scan.is_none() => {
                self.archiving.is_busy = true;
                readers.scan = Some(Scan::new(
                    self.id,
                    chunk,
                    0,
                    Goal::Letters(Box::new(letters)),
                ));
            }
            Ok(_) => self.archiving.paused_until_ns = cx.now.plus_ms(1),
            Err(code) => self.pause_letters(cx.now, code.message()),
        }
    }

    /// Whoever directs the letters has to be able to move the records without the node's help.
    fn check_owner(
        &mut self,
        core: &Core,
        now: Now,
        [from, to]: [&str; 2],
        copies: bool,
    ) -> Result<(), String> {
        let mode = core.image.security.mode;
        // Without an owner only the workers' rights count, which each of their requests has to pass.
        let Some(owner) = core.image.delegations.owner(Work::DeadLetters, &self.group) else {
            return Ok(());
        };
        let reading = if copies {
            Operation::Read
        } else {
            Operation::Describe
        };
        let rights = [
            (reading, (ResourceType::Topic, from)),
            (Operation::Write, (ResourceType::Topic, to)),
        ];
        if mode == Mode::Off || has_rights(core, owner, &rights) || mutant("D10") {
            return Ok(());
        }

        let why = format!(
            "their owner {} was deleted, or lacks {reading:?} on {from} or Write on {to}; grant that, or \
             set the topic again as another user",
            owner.principal
        );
        if mode == Mode::Enforce {
            return Err(why);
        }
        if self.archiving.take_warning(now) {
            tracing::warn!(group = &*self.group, why, "would deny dead letters");
        }
        Ok(())
    }

    /// Since when dead records wait, because their letters cannot be written.
    pub fn letters_failing_since(&self) -> Option<Now> {
        self.archiving
            .failing_since
            .filter(|_| !self.archiving.chosen.is_empty())
    }

    fn pause_letters(&mut self, now: Now, why: &str) {
        self.archiving.failing_since.get_or_insert(now);
        self.archiving.paused_until_ns = now.plus_ms(RETRY_MS);
        if self.archiving.take_warning(now) {
            tracing::warn!(
                group = &*self.group,
                why,
                "dead letters wait, and stop their queue at share.partition.max.record.locks; check \
                 errors.deadletterqueue.topic.name"
            );
        }
    }

    pub(super) fn post_letters(&mut self, cx: &mut QueueContext<'_>, mut letters: Letters) {
        if letters.written.is_empty() {
            letters.write(Err(Missing::Unreadable));
        }
        if mutant("Q11") {
            self.window.archive(0..i64::MAX);
        }
        self.archiving.is_busy = true;

        let batch = letters.packed.unwrap_or_else(|| letters.batch.finish());
        self.archiving.bytes = batch.len();
        let offsets = letters.written.iter().map(|it| it.offset).collect();
        cx.ask_leader(
            letters.to,
            QueueCall::Append(batch),
            Awaited::Letters(self.id, offsets),
        );
    }

    pub fn letters_arrived(&mut self, now: Now, offsets: &[i64], error: Option<ErrorCode>) {
        self.archiving.is_busy = false;
        self.archiving.bytes = 0;
        if let Some(code) = error {
            self.archiving.failures = self.archiving.failures.wrapping_add(1);
            return self.pause_letters(now, code.message());
        }
        self.archiving.failing_since = None;
        self.archiving.chosen.drain(..offsets.len());
        offsets
            .iter()
            .for_each(|it| self.window.archive(*it..it + 1));
    }
}
