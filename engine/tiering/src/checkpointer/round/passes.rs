//! The stages of a round that visit every partition, a slice at a time. No commit is held during them.

use std::collections::BTreeMap;
use std::mem::take;
use std::ops::Range;
use std::sync::Arc;

use highwater_base::Now;
use highwater_base::mutants::mutant;

use super::{Context, Round, Row, Stage, Status, Taken};
use crate::checkpoint::TopicCut;
use crate::checkpointer::messages::Key;
use crate::checkpointer::port::{Kind, Output, Timing, Void};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pass {
    /// Groups the partitions by their leaders.
    Prepare,
    /// Compares the samples with a survey that was made after them.
    Validate,
    /// Moves the samples into the checkpoint.
    Collect,
}

/// The partitions that one pass has found absent so far.
#[derive(Debug, Default)]
pub(super) struct Absent {
    since: BTreeMap<Key, Now>,
    /// The first one that may not be left out yet.
    recent: Option<Key>,
}

impl Absent {
    fn add(&mut self, now: Now, timing: Timing, known: &BTreeMap<Key, Now>, key: Key) {
        let since = *known.get(&key).unwrap_or(&now);
        self.since.insert(key, since);
        if !now.reached(since.plus_ms(timing.absence_ms)) {
            self.recent.get_or_insert(key);
        }
    }

    /// Replaces the absences of earlier rounds. Fails with a partition that may not be left out yet.
    fn finish(&mut self, known: &mut BTreeMap<Key, Now>) -> Result<(), Key> {
        *known = take(&mut self.since);
        self.recent.take().map_or(Ok(()), Err)
    }
}

impl Round {
    /// Visits the next `count` partitions, if a pass is under way. The last pass returns the checkpoint.
    pub(super) fn run_slice(
        &mut self,
        cx: &mut Context<'_>,
        count: usize,
    ) -> Result<Option<Taken>, Void> {
        let Stage::Pass(pass) = self.stage else {
            return Ok(None);
        };
        let rows = self.visited..self.survey.partitions.len().min(self.visited + count);
        self.visited = rows.end;
        match pass {
            Pass::Prepare => self.prepare(rows),
            Pass::Validate => self.validate(cx, rows)?,
            Pass::Collect => self.collect(cx, rows),
        }
        if self.visited < self.survey.partitions.len() {
            cx.out.push(Output::Slice);
            return Ok(None);
        }

        match pass {
            Pass::Prepare => self.enter(cx, Stage::Hold),
            Pass::Validate => {
                self.resurveyed = Vec::new();
                self.absent
                    .finish(&mut cx.absences.unavailable)
                    .map_err(Void::Unavailable)?;
                self.enter(cx, Stage::Upload);
            }
            Pass::Collect => {
                self.absent
                    .finish(&mut cx.absences.not_uploaded)
                    .map_err(Void::NotUploaded)?;
                return Ok(Some(Taken {
                    checkpoint: Arc::new(take(&mut self.checkpoint)),
                    left_out: take(&mut self.left_out),
                    began: self.began,
                    catalog_version: self.survey.catalog_version,
                }));
            }
        }
        Ok(None)
    }

    fn prepare(&mut self, rows: Range<usize>) {
        self.rows.resize_with(rows.end, Row::default);
        for at in rows {
            let partition = &self.survey.partitions[at];
            match partition.leader {
                Some(place) => self
                    .unasked
                    .entry((partition.kind, place))
                    .or_default()
                    .push(at),
                None => self.rows[at].status = Status::Unavailable,
            }
        }
    }

    fn validate(&mut self, cx: &Context<'_>, rows: Range<usize>) -> Result<(), Void> {
        for at in rows {
            let (before, after) = (self.survey.partitions[at], self.resurveyed[at]);
            if before.key != after.key {
                return Err(Void::TopicsChanged);
            }

            let status = &mut self.rows[at].status;
            let is_stale = before != after && !mutant("O57");
            let has_failed = matches!(status, Status::Expected | Status::Unavailable);
            if has_failed || is_stale || self.unmarked.contains(&before.key) {
                *status = Status::Unavailable;
                self.absent
                    .add(cx.now, cx.timing, &cx.absences.unavailable, before.key);
            }
            self.queue_poll(at);
        }
        Ok(())
    }

    fn collect(&mut self, cx: &Context<'_>, rows: Range<usize>) {
        let checkpoint = &mut self.checkpoint;
        if rows.start == 0 {
            let topics = self.survey.topics.iter().map(|(&id, &number)| {
                let partitions = Vec::new();
                (id, TopicCut { number, partitions })
            });
            checkpoint.topics = topics.collect();
            checkpoint.taken_ms = self.began.wall_ms;
            checkpoint.first_epoch = self.survey.first_epoch;
        }

        for at in rows {
            let (row, partition) = (take(&mut self.rows[at]), self.survey.partitions[at]);
            let is_done = row.status == Status::Done;
            if !is_done {
                self.left_out.push(partition.key);
            }
            if row.status == Status::NotUploaded {
                self.absent
                    .add(cx.now, cx.timing, &cx.absences.not_uploaded, partition.key);
            }

            if partition.kind != Kind::Coordinator {
                let topic = checkpoint.topics.entry(partition.key.topic).or_default();
                topic.partitions.push(is_done.then_some(row.cut));
            } else if !is_done {
                checkpoint
                    .coordinators_left_out
                    .push(partition.key.partition);
            }
        }
    }
}
