//! The conditions of this node, which follow from the same figures as its metrics.
//!
//! Each feature has a table of [`Rule`]s. A rule is a pure function of the present figures and of the
//! [`History`], so the metric and every report of the node agree. A state that needs an operator is a
//! warning or critical. A past event, or something that clients do, is a notice.

mod archive;
mod clients;
mod history;
mod process;
mod replicas;
mod security;
mod storage;
#[cfg(test)]
mod tests;

use highwater_health::{Condition, NAMES_MAX, Severity};

use self::history::{Counters, Trends};
pub use self::history::{History, SAMPLE_INTERVAL};
pub use self::security::Exposure;
use crate::collect::{self, Cores, Silent, Topics};
use crate::figures::{
    Answer, ClusterFigures, CoreFigures, DamageFigures, Distribution, LADDER_NS, Question,
    TopicFigures,
};
use crate::group_walk::{self, Groups};
use crate::metrics::{GROUPS_MAX, LAGS_MAX, Snapshot};
use crate::node::{Node, readiness};

/// No topic has a longer name. Groups that do are counted, but not named.
const NAME_BYTES_MAX: usize = 255;
/// The partitions that a core looks at between two pauses.
const PAGE_PARTITIONS: usize = 100;

/// One kind of condition.
#[derive(Debug)]
pub struct Rule {
    pub name: &'static str,
    pub severity: Severity,
    pub remedy: &'static str,
    /// The condition counts only once it has lasted this long, because it is normal for a while.
    after_ms: u64,
    find: fn(&Evidence<'_>) -> Option<Finding>,
}

const fn rule(
    name: &'static str,
    severity: Severity,
    remedy: &'static str,
    find: fn(&Evidence<'_>) -> Option<Finding>,
) -> Rule {
    Rule {
        name,
        severity,
        remedy,
        after_ms: 0,
        find,
    }
}

impl Rule {
    const fn after_minutes(self, minutes: u64) -> Rule {
        Rule {
            after_ms: minutes * 60_000,
            ..self
        }
    }
}

/// All rules.
pub fn rules() -> impl Iterator<Item = &'static Rule> {
    let tables = [
        replicas::RULES,
        storage::RULES,
        archive::RULES,
        clients::RULES,
        security::RULES,
        process::RULES,
    ];
    tables.into_iter().flatten()
}

/// What a rule has found.
#[derive(Debug, Default)]
struct Finding {
    cause: String,
    topics: Vec<String>,
    groups: Vec<String>,
}

/// A finding, if `is_so`.
fn when(is_so: bool, cause: impl Into<String>) -> Option<Finding> {
    is_so.then(|| Finding {
        cause: cause.into(),
        ..Finding::default()
    })
}

/// A finding such as "Offline partitions: 3.", unless the count is 0.
fn counted(what: &str, count: u64) -> Option<Finding> {
    when(count > 0, format!("{what}: {count}."))
}

/// A finding that lists something, unless the list is empty.
fn listed<T: ToString>(what: &str, items: impl IntoIterator<Item = T>) -> Option<Finding> {
    let mut items = Vec::from_iter(items.into_iter().take(NAMES_MAX).map(|it| it.to_string()));
    items.dedup();
    when(!items.is_empty(), format!("{what}: {}.", items.join(", ")))
}

fn some_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let names = names.into_iter();
    let names = names.filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
    let distinct = std::collections::BTreeSet::from_iter(names);
    distinct
        .into_iter()
        .take(NAMES_MAX)
        .map(str::to_owned)
        .collect()
}

/// Whether more than one in a hundred of at least a hundred times exceed a step of the ladder.
fn is_slow(times: &Distribution, limit_ns: u64) -> bool {
    let steps = LADDER_NS.partition_point(|end_ns| *end_ns <= limit_ns);
    let quick: u64 = times.buckets[..steps].iter().sum();
    times.count >= 100 && 100 * times.count.saturating_sub(quick) > times.count
}

/// What the rules look at.
struct Evidence<'a> {
    now: &'a Snapshot<'a>,
    cluster: ClusterFigures,
    damage: DamageFigures,
    /// The growth of the counters in about the last five minutes, and in the last hour.
    recent: Counters,
    last_hour: Counters,
    trends: &'a Trends,
}

impl<'a> Evidence<'a> {
    fn of(now: &'a Snapshot<'a>, history: &'a History) -> Evidence<'a> {
        let mut damage = DamageFigures::default();
        for of_core in now.damage {
            damage.add(of_core.clone(), NAMES_MAX);
        }
        Evidence {
            now,
            cluster: now.cluster(),
            damage,
            recent: history.growth(now, 5),
            last_hour: history.growth(now, 60),
            trends: &history.trends,
        }
    }

    fn sum(&self, of_core: fn(&CoreFigures) -> u64) -> u64 {
        self.now.cores.iter().map(of_core).sum()
    }

    /// A finding that names the topics for which `is_affected` holds, if there are any.
    fn of_topics(&self, cause: &str, is_affected: fn(&TopicFigures) -> bool) -> Option<Finding> {
        let affected = self
            .now
            .topics()
            .filter(|(_, figures)| is_affected(figures));
        let names = Vec::from_iter(affected.map(|(name, _)| name));
        Some(Finding {
            topics: some_names(names.iter().copied()),
            ..when(!names.is_empty(), cause)?
        })
    }
}

/// The conditions that hold now.
#[must_use]
pub fn conditions(now: &Snapshot<'_>, history: &History) -> Vec<Condition> {
    let evidence = Evidence::of(now, history);
    let due = rules().filter(|rule| history.has_lasted(rule, now.uptime_ms));
    due.filter_map(|rule| {
        let mut finding = (rule.find)(&evidence)?;
        if finding.topics.len() == NAMES_MAX {
            finding.cause += " More topics may be affected than it names.";
        }
        Some(Condition {
            topics: finding.topics,
            groups: finding.groups,
            ..Condition::new(rule.name, rule.severity, finding.cause, rule.remedy)
        })
    })
    .collect()
}

/// Whether any rule could name this share of a topic.
fn is_suspect(topic: &TopicFigures) -> bool {
    let compaction = topic.compaction.as_ref();
    topic.tier_failing > 0
        || compaction.is_some_and(|it| it.blocked > 0 || !it.purge_waits_for.is_empty())
        || clients::has_old_transaction(topic)
        || clients::has_many_aborted(topic)
}

/// The figures of a node, as far as the rules need them.
#[derive(Debug)]
pub struct Examination {
    pub cores: Vec<CoreFigures>,
    damage: Vec<DamageFigures>,
    topics: Topics,
}

impl Examination {
    /// Walks over all partitions of all cores, and calls `pause` between two pages.
    ///
    /// # Errors
    /// A core that does not answer.
    pub async fn collect(cores: &dyn Cores, pause: impl AsyncFn()) -> Result<Examination, Silent> {
        let figures = collect::core_figures(cores).await?;

        let (mut damage, mut topics) = (DamageFigures::default(), Topics::default());
        for core in 0..cores.count() {
            let mut next = Some(String::new());
            while let Some(from) = next.take() {
                let question = Question::Damage {
                    from,
                    partitions_max: PAGE_PARTITIONS,
                    listed_max: NAMES_MAX,
                };
                if let Answer::Damage {
                    damage: page,
                    next: rest,
                } = collect::query(cores, core, question).await?
                {
                    damage.add(page, NAMES_MAX);
                    next = rest;
                }
                if next.is_some() {
                    pause().await;
                }
            }

            next = Some(String::new());
            while let Some(from) = next.take() {
                let question = Question::Topics {
                    from,
                    topics_max: PAGE_PARTITIONS,
                    partitions_max: PAGE_PARTITIONS,
                };
                if let Answer::Topics {
                    topics: mut page,
                    next: rest,
                } = collect::query(cores, core, question).await?
                {
                    page.retain(is_suspect);
                    topics.add(page, NAMES_MAX);
                    next = rest;
                }
                if next.is_some() {
                    pause().await;
                }
            }
        }

        Ok(Examination {
            cores: figures,
            damage: vec![damage],
            topics,
        })
    }

    fn with_snapshot<T>(
        &self,
        node: &Node,
        groups: &Groups,
        look: impl FnOnce(&Snapshot<'_>) -> T,
    ) -> T {
        look(&Snapshot {
            node: &node.facts,
            uptime_ms: node.uptime_ms(),
            is_ready: readiness(&self.cores).is_ok(),
            certificates: &node.facts.security.expiries(),
            process: (node.process)(),
            cores: &self.cores,
            topics: &self.topics,
            groups,
            damage: &self.damage,
            quarantine: &(node.quarantine)(),
        })
    }

    #[must_use]
    pub fn conditions(&self, node: &Node) -> Vec<Condition> {
        self.with_snapshot(node, &Groups::default(), |now| {
            conditions(now, &node.history())
        })
    }
}

/// Adds a sample to the history of a node. Call it once in each [`SAMPLE_INTERVAL`].
///
/// # Errors
/// A core that does not answer.
pub async fn take_sample(
    node: &Node,
    cores: &dyn Cores,
    pause: impl AsyncFn(),
) -> Result<(), Silent> {
    let examination = Examination::collect(cores, pause).await?;
    let groups = group_walk::all(cores, GROUPS_MAX, LAGS_MAX).await?;
    examination.with_snapshot(node, &groups, |now| node.history().add(now));
    Ok(())
}
