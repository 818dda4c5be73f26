//! Fits a topology to the topics that exist: the numbers of partitions and tasks, and what is missing.

use std::collections::{BTreeMap, BTreeSet};

use crate::consumer::streams::messages::Obstacle;
use crate::consumer::streams::topology::{ManagedTopic, Subtopology, Topology};
use crate::consumer::topics::Topics;

/// The assignor works in one step, whose duration this bounds.
const TASKS_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct Layout {
    /// Of every input and changelog.
    pub partitions: BTreeMap<String, i32>,
    /// The number of tasks of each subtopology; empty while there is an obstacle.
    pub widths: Vec<i32>,
    pub obstacle: Option<(Obstacle, String)>,
    pub missing: Vec<ManagedTopic>,
}

fn some_of<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(names.into_iter().take(3).map(String::as_str)).join(", ")
}

/// Gives the inputs of a join equally many partitions.
fn copartition<'a>(
    part: &'a Subtopology,
    group: &BTreeSet<usize>,
    counts: &mut BTreeMap<&'a str, i32>,
    existing: impl Fn(&str) -> i32,
) -> Result<(), String> {
    let is_fixed = |at: &&usize| {
        at.checked_sub(part.sources.len())
            .is_none_or(|at| part.repartition_sources[at].partitions > 0)
    };
    let sized = |at: &usize| (counts[part.input(*at)], part.input(*at));
    let mut fixed = group.iter().filter(is_fixed).map(sized);
    let (count, name) = fixed
        .next()
        .or(group
            .iter()
            .map(sized)
            .max_by_key(|it| (existing(it.1) > 0, *it)))
        .unwrap_or_default();
    if let Some((found, other)) = fixed.find(|(found, _)| *found != count) {
        return Err(format!(
            "{name} has {count} partitions and {other} has {found}, but they are joined; repartition one"
        ));
    }
    counts.extend(group.iter().map(|at| (part.input(*at), count)));
    Ok(())
}

impl Layout {
    pub fn of(topology: &Topology, topics: &Topics) -> Layout {
        let mut layout = Layout::default();
        layout.obstacle = layout
            .fit(topology, |name| {
                topics
                    .by_name
                    .get(name)
                    .map_or(0, |(_, count)| *count as i32)
            })
            .err();
        layout
    }

    fn fit(
        &mut self,
        topology: &Topology,
        existing: impl Fn(&str) -> i32,
    ) -> Result<(), (Obstacle, String)> {
        let parts = &topology.subtopologies;
        let sources = parts.iter().flat_map(|it| &it.sources);
        let absent = BTreeSet::from_iter(sources.filter(|it| existing(it) == 0));
        if !absent.is_empty() {
            return Err((
                Obstacle::MissingSources,
                format!("source topics are missing: {}", some_of(absent)),
            ));
        }
        let wrong = |why| (Obstacle::WrongPartitions, why);
        let mut counts = topology.count_inputs(&existing, &existing);
        for part in parts {
            for group in &part.copartitioned {
                copartition(part, group, &mut counts, &existing).map_err(wrong)?;
            }
        }
        let widths = Vec::from_iter(
            parts
                .iter()
                .map(|it| it.inputs().map(|name| counts[name]).fold(0, i32::max)),
        );
        let tasks: usize = widths.iter().map(|it| *it as usize).sum();
        if tasks > TASKS_MAX {
            return Err(wrong(format!(
                "the topology has {tasks} tasks; allowed are {TASKS_MAX}"
            )));
        }
        let mut missing = BTreeMap::new();
        for (part, width) in parts.iter().zip(&widths) {
            counts.extend(part.changelogs.iter().map(|it| (it.name.as_str(), *width)));
            for topic in part.repartition_sources.iter().chain(&part.changelogs) {
                let name = &topic.name;
                let partitions = counts[name.as_str()];
                match existing(name) {
                    0 => drop(missing.insert(
                        name,
                        ManagedTopic {
                            partitions,
                            ..topic.clone()
                        },
                    )),
                    found if found == partitions => {}
                    found => {
                        return Err(wrong(format!(
                            "{name} has {found} partitions instead of {partitions}; reset the application"
                        )));
                    }
                }
            }
        }
        self.partitions = counts
            .into_iter()
            .map(|(name, count)| (name.into(), count))
            .collect();
        self.missing = missing.into_values().collect();
        if !self.missing.is_empty() {
            let names = some_of(self.missing.iter().map(|it| &it.name));
            return Err((
                Obstacle::MissingInternalTopics,
                format!("internal topics are missing: {names}"),
            ));
        }
        self.widths = widths;
        Ok(())
    }
}
