//! What the copiers have reported. They repeat it, so it is not logged.

use std::collections::BTreeMap;

use highwater_base::{NodeId, TopicId};
use highwater_wire::answer_text::shortened;

use crate::config::broker::Layer;
use crate::image::Image;
use crate::mirror::account::{Report, SWITCH, Weight, limited};
use crate::mirror::{Description, Key, MirroredTopic, NOTES_MAX, PAGE_MAX, Progress, State};

/// At most one entry for each mirrored partition, and for each pair of mirror and node.
#[derive(Debug, Default)]
pub(super) struct Reports {
    progress: BTreeMap<Key, Progress>,
    notes: BTreeMap<(String, i32), Vec<String>>,
    accounts: BTreeMap<(String, i32), Report>,
}

/// Whether both the mirror and the node exist.
fn is_known((mirror, node): &(String, i32), image: &Image) -> bool {
    image.mirrors.definitions.contains_key(mirror)
        && (*node == SWITCH
            || image.own_layer() == Layer::Node(*node)
            || image.cluster.node(NodeId(*node)).is_some())
}

impl Reports {
    pub fn add(&mut self, key: Key, progress: &Progress, image: &Image) {
        if self.progress.len() > image.partition_count() {
            self.progress
                .retain(|(id, _), _| image.topic(TopicId(*id)).is_some());
        }
        let known = self.progress.entry(key).or_default();
        if known.leader_epoch <= progress.leader_epoch {
            *known = Progress {
                problem: shortened(progress.problem.clone()),
                complete_ms: progress.complete_ms.max(known.complete_ms),
                ..*progress
            };
        }
    }

    pub fn add_notes(&mut self, mirror: &str, node: i32, notes: &[String], image: &Image) {
        self.notes.insert(
            (mirror.to_owned(), node),
            notes
                .iter()
                .take(NOTES_MAX)
                .cloned()
                .map(shortened)
                .collect(),
        );
        self.notes.retain(|key, _| is_known(key, image));
    }

    pub fn add_account(&mut self, mirror: &str, report: &Report, image: &Image) {
        let stored = Report {
            mirror: mirror.to_owned(),
            entries: limited(report.entries.clone()),
            ..*report
        };
        self.accounts
            .insert((mirror.to_owned(), report.node), stored);
        self.accounts.retain(|key, _| is_known(key, image));
    }

    /// What a switch has left behind stays, unless the mirror is a new one.
    pub fn clear_notes(&mut self, mirror: &str, image: &Image) {
        let is_new = !image.mirrors.definitions.contains_key(mirror);
        self.notes.retain(|(name, _), _| name != mirror);
        self.accounts
            .retain(|(name, node), _| name != mirror || *node == SWITCH && !is_new);
    }

    fn accounts_of(&self, mirror: &str) -> Vec<Report> {
        let all = self.accounts.values();
        if !mirror.is_empty() {
            return all.filter(|it| it.mirror == mirror).cloned().collect();
        }

        // Every node asks for this twice a second, and only counts the faults.
        let of_nodes = all.filter(|report| report.node != SWITCH);
        let with_faults = of_nodes.map(|report| {
            let faults = report
                .entries
                .iter()
                .filter(|it| it.weight == Weight::Fault);
            Report {
                mirror: report.mirror.clone(),
                entries: faults.cloned().collect(),
                ..*report
            }
        });
        with_faults.collect()
    }

    /// With an empty name, the page has the topics of all mirrors, including deleted ones.
    pub fn describe(
        &self,
        mirror: &str,
        (from, index): (&String, i32),
        image: &Image,
    ) -> Description {
        let mut page = Description {
            mirrors: image.mirrors.definitions.values().cloned().collect(),
            notes: self
                .notes
                .iter()
                .filter(|((name, _), _)| {
                    name == mirror
                        && from.is_empty()
                        && image
                            .mirrors
                            .definitions
                            .get(name)
                            .is_some_and(|it| it.state != State::Finished)
                })
                .map(|((_, node), it)| (*node, it.clone()))
                .collect(),
            ..Description::default()
        };
        if from.is_empty() {
            page.reports = self.accounts_of(mirror);
        }

        let mut room = PAGE_MAX as i32;
        for (name, link) in image
            .mirrors
            .links
            .range::<String, _>(from..)
            .filter(|(_, it)| mirror.is_empty() || it.mirror == mirror)
        {
            let count = image
                .topic(TopicId(link.id))
                .map_or(0, |it| it.partitions as i32);
            let first = if name == from {
                index.clamp(0, count)
            } else {
                0
            };
            let end = count.min(first + room);
            let row = |key| {
                (
                    image
                        .mirrors
                        .checkpoints
                        .get(&key)
                        .cloned()
                        .unwrap_or_default(),
                    self.progress.get(&key).cloned().unwrap_or_default(),
                )
            };
            page.topics.push(MirroredTopic {
                link: link.clone(),
                partitions: (first..end).map(|it| row((link.id, it))).collect(),
            });
            room -= (end - first).max(1);
            if room == 0 {
                page.next = Some((name.clone(), end));
                break;
            }
        }
        page
    }
}
