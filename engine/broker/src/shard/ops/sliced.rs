//! Questions about many topics, groups or connections, which are answered in slices of their own.
//!
//! The operations thread asks for the next page so soon that the pages would otherwise share one turn. A
//! page has whole topics, so it may take many slices. No log is remembered between two of them.

use std::collections::VecDeque;
use std::ops::Range;

use highwater_base::{Now, TopicId};
use highwater_meta::Topic;
use highwater_ops::figures::{GroupFigures, TopicFigures};
use highwater_ops::inspection::{Found, Inspect};
use highwater_ops::{Answer, OpenQuestion, Question};
use highwater_port::{ConnectionId, CoreGauges, Outbox};
use highwater_store::LogId;

use super::damage::{damage_of, damage_of_metadata};
use super::groups::lacks_offsets;
use crate::base::jobs::Job;
use crate::base::message::Message;
use crate::base::partition_table::Owner;
use crate::core::Core;
use crate::shard::Shard;

/// Beyond this limit a question is dropped, which its caller reports as a core that does not respond.
const QUESTIONS_MAX: usize = 1024;
const SLICE_PARTITIONS: u32 = 512;
const SLICE_CONNECTIONS: usize = 128;

/// The questions of a core, which take turns. While there are any, [`Job::Questions`] is queued.
#[derive(Default)]
pub(crate) struct Questions(VecDeque<(OpenQuestion, Option<Draft>)>);

/// An answer, and the parts that it lacks.
struct Draft {
    answer: Answer,
    partitions: VecDeque<(TopicId, Range<u32>)>,
    /// With the bytes in their send queues.
    connections: VecDeque<(ConnectionId, usize)>,
    /// Whether the last group of the answer may have further offsets.
    lacks_offsets: bool,
}

fn last_group(answer: &mut Answer) -> Option<&mut GroupFigures> {
    if let Answer::Groups(page) = answer {
        return page.groups.last_mut();
    }
    let Answer::Group(group) = answer else {
        return None;
    };
    group.as_mut()
}

impl Questions {
    /// Sends an answer, unless it ends with a wide group.
    pub(super) fn answer_or_continue(&mut self, open: OpenQuestion, mut answer: Answer) {
        if !last_group(&mut answer).is_some_and(|it| lacks_offsets(it)) {
            return open.answer(answer);
        }
        let draft = Draft {
            lacks_offsets: true,
            ..Draft::new(answer, [])
        };
        self.0.push_back((open, Some(draft)));
    }
}

impl Draft {
    fn new<'a>(answer: Answer, topics: impl IntoIterator<Item = &'a Topic>) -> Draft {
        Draft {
            answer,
            partitions: topics
                .into_iter()
                .map(|it| (it.id, 0..it.partitions))
                .collect(),
            connections: VecDeque::new(),
            lacks_offsets: false,
        }
    }

    fn is_complete(&self) -> bool {
        self.partitions.is_empty() && self.connections.is_empty() && !self.lacks_offsets
    }
}

/// This core's logs among some partitions of a topic.
pub(super) fn logs_among(
    core: &Core,
    topic: &Topic,
    partitions: Range<u32>,
) -> impl Iterator<Item = (u32, LogId)> {
    let entry = core.table.by_id(topic.id);
    partitions.filter_map(move |at| match entry?.owner(at as i32, core.cores)? {
        Owner::Here(log) => Some((at, log)),
        Owner::Offline | Owner::Elsewhere(_) | Owner::OtherNode => None,
    })
}

/// The topics of a page, and the first one of the next page.
fn page<'a>(
    core: &'a Core,
    from: &'a str,
    topics_max: usize,
    partitions_max: usize,
) -> (Vec<&'a Topic>, Option<String>) {
    let (mut topics, mut partitions) = (Vec::new(), 0);
    for topic in core.image.topics_from(from) {
        if topics.len() >= topics_max || partitions >= partitions_max {
            return (topics, Some(topic.name.to_string()));
        }
        partitions += topic.partitions as usize;
        topics.push(topic);
    }
    (topics, None)
}

impl Shard {
    pub(super) fn queue_question(&mut self, gauges: &CoreGauges, open: OpenQuestion) {
        self.core.jobs.request(Job::Questions);
        if self.questions.0.len() < QUESTIONS_MAX {
            let draft = self.draft(gauges, &open.question);
            self.questions.0.push_back((open, draft));
        }
    }

    /// Runs a slice of [`Job::Questions`].
    pub(crate) fn step_questions(&mut self, now: Now, out: &mut Outbox<Message>) {
        match self.questions.0.pop_front().expect("it has asked for this") {
            (open, None) => self.begin_answer(now, open, out),
            (open, Some(mut draft)) => {
                self.add_partitions(now, &open.question, &mut draft);
                self.add_connections(&mut draft);
                self.add_offsets(&mut draft);
                match draft.is_complete() {
                    true => open.answer(draft.answer),
                    false => self.questions.0.push_back((open, Some(draft))),
                }
            }
        }

        if !self.questions.0.is_empty() {
            self.core.jobs.request(Job::Questions);
        }
    }

    /// `None` for a question that [`Shard::begin_answer`] takes.
    fn draft(&self, gauges: &CoreGauges, question: &Question) -> Option<Draft> {
        let core = &self.core;
        Some(match question {
            Question::Topics {
                from,
                topics_max,
                partitions_max,
            } => {
                let (page, next) = page(core, from, *topics_max, *partitions_max);
                let topics = Vec::with_capacity(page.len());
                Draft::new(Answer::Topics { topics, next }, page)
            }
            Question::Damage {
                from,
                partitions_max,
                ..
            } => {
                let (page, next) = page(core, from, usize::MAX, *partitions_max);
                let metadata = self.owners.metadata.log_id().filter(|_| from.is_empty());
                let damage = damage_of_metadata(core, metadata);
                Draft::new(Answer::Damage { damage, next }, page)
            }
            Question::Inspect(Inspect::Shares(names)) => {
                let topics = names.iter().filter_map(|it| core.image.topic_by_name(it));
                Draft::new(Answer::Found(Found::Shares(Vec::new())), topics)
            }
            Question::Connections { connections_max } => Draft {
                connections: self.first_connections(gauges, *connections_max).into(),
                ..Draft::new(Answer::Connections(Vec::new()), [])
            },
            Question::Access { .. }
            | Question::Inspect(_)
            | Question::Core
            | Question::SlowRequests
            | Question::Partitions { .. }
            | Question::Groups { .. }
            | Question::Group { .. }
            | Question::Marks { .. }
            | Question::Timestamps { .. } => return None,
        })
    }

    fn add_partitions(&self, now: Now, question: &Question, draft: &mut Draft) {
        let mut room = SLICE_PARTITIONS;
        while room > 0
            && let Some((id, all)) = draft.partitions.pop_front()
        {
            // It may have been deleted since the last slice.
            let Some(topic) = self.core.image.topic(id) else {
                continue;
            };
            let some = all.start..all.end.min(all.start + room);
            room -= some.end - some.start;
            if some.end < all.end {
                draft.partitions.push_front((id, some.end..all.end));
            }

            match (&mut draft.answer, question) {
                (Answer::Damage { damage, .. }, Question::Damage { listed_max, .. }) => {
                    let unlisted = listed_max - damage.partitions.len();
                    damage.add(
                        damage_of(&self.core, now, topic, some, unlisted),
                        *listed_max,
                    );
                }
                (Answer::Topics { topics, .. } | Answer::Found(Found::Shares(topics)), _) => {
                    if some.start == 0 {
                        topics.push(TopicFigures {
                            name: topic.name.to_string(),
                            mirror: topic.config.mirror.clone(),
                            ..TopicFigures::default()
                        });
                    }
                    let figures = topics.last_mut().expect("its first slice has added it");
                    for (_, log) in logs_among(&self.core, topic, some) {
                        figures.add(&self.share_of(now, log));
                    }
                }
                _ => unreachable!("no other draft has partitions"),
            }
        }
    }

    fn add_offsets(&self, draft: &mut Draft) {
        let Some(group) = last_group(&mut draft.answer) else {
            return;
        };
        let has_more = self.coordinators.groups.add_offsets(group);
        draft.lacks_offsets = has_more == Some(true);

        // The group has left this core. A part of its offsets would give a wrong lag.
        if has_more.is_none() {
            if let Answer::Groups(page) = &mut draft.answer {
                page.groups.pop();
            } else {
                draft.answer = Answer::Group(None);
            }
        }
    }

    fn add_connections(&self, draft: &mut Draft) {
        if let Answer::Connections(listed) = &mut draft.answer {
            let count = draft.connections.len().min(SLICE_CONNECTIONS);
            let some = draft.connections.drain(..count);
            listed.extend(some.filter_map(|(id, bytes)| self.connection_figures(id, bytes)));
        }
    }
}
