//! How a partition or a topic is, in one word, and the filters that ask for it.

use clap::Args;
use clap::builder::styling::Style;
use highwater_client::metadata::{PartitionMetadata, TopicMetadata};
use highwater_health::{Verdict, names};

use crate::CommandError;
use crate::output::{BAD, GOOD, WARNING};

/// From good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    Ok,
    /// A fault affects more topics than it names.
    Unknown,
    /// A node reports a fault that names the topic, such as failing uploads.
    Degraded,
    /// Served by the replicas that are there.
    UnderReplicated,
    /// Its leader's disk has lost something; metadata do not show that.
    Damaged,
    /// Without a leader, or without a majority of its replicas.
    Unavailable,
}

impl Health {
    pub fn of(partition: &PartitionMetadata) -> Health {
        let (there, all) = (partition.in_sync.len(), partition.replicas.len());
        // Of two one is enough, unless the topic wants both.
        if partition.leader.is_none() || there * 2 < all {
            Health::Unavailable
        } else if there < all {
            Health::UnderReplicated
        } else {
            Health::Ok
        }
    }

    /// That of its worst partition.
    fn of_topic(topic: &TopicMetadata) -> Health {
        topic
            .partitions
            .iter()
            .map(Health::of)
            .max()
            .unwrap_or(Health::Unavailable)
    }

    /// That of its worst partition, or what the verdict says of it.
    pub fn judged(topic: &TopicMetadata, verdict: &Verdict) -> Health {
        let faults = verdict.faults_of(&topic.name).map(|it| match &it.name[..] {
            names::CORRUPT => Health::Damaged,
            _ => Health::Degraded,
        });
        let unnamed = (!verdict.names_all_topics()).then_some(Health::Unknown);
        faults
            .chain(unnamed)
            .fold(Health::of_topic(topic), Health::max)
    }

    pub fn name(self) -> &'static str {
        match self {
            Health::Ok => "ok",
            Health::Unknown => "unknown",
            Health::Degraded => "degraded",
            Health::UnderReplicated => "under-replicated",
            Health::Damaged => "damaged",
            Health::Unavailable => "unavailable",
        }
    }

    pub fn style(self) -> Style {
        match self {
            Health::Ok => GOOD,
            Health::Unknown | Health::Degraded | Health::UnderReplicated => WARNING,
            Health::Damaged | Health::Unavailable => BAD,
        }
    }
}

#[derive(Clone, Copy, Debug, Args)]
pub(super) struct HealthFilter {
    /// Only under-replicated, corrupt or unavailable partitions. Exit code 3 if there are none.
    #[arg(long, alias = "under-replicated-partitions")]
    under_replicated: bool,
    /// Only partitions that reject writes. Exit code 3 if there are none.
    #[arg(
        long,
        alias = "unavailable-partitions",
        conflicts_with = "under_replicated"
    )]
    unavailable: bool,
}

impl HealthFilter {
    fn least(self) -> Health {
        match (self.under_replicated, self.unavailable) {
            (true, _) => Health::UnderReplicated,
            (false, true) => Health::Damaged,
            (false, false) => Health::Ok,
        }
    }

    pub fn keeps(self, health: Health) -> bool {
        health >= self.least()
    }

    /// The end of a command whose filter has left nothing; `None` without a filter.
    pub fn nothing(self) -> Option<CommandError> {
        let health = if self.unavailable {
            Health::Unavailable
        } else {
            self.least()
        };
        let said = format!("no partition is {}", health.name());
        (health != Health::Ok).then_some(CommandError::Nothing(said))
    }
}
