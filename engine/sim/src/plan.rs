//! What is run: a seed, a profile, and what is left out, so that a failure can be repeated from a short
//! command line.

use std::collections::BTreeSet;
use std::fmt;

use clap::ValueEnum;

pub use crate::shape::Situation;

/// What a run has most of. Processes and the network fail in all profiles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Profile {
    /// Some of everything.
    #[default]
    Mixed,
    /// Two operators reassign partitions and elect leaders all the time.
    Reconfiguration,
    /// Disks fill up, stall and fail, and one is corrupted or lost.
    Disks,
    /// Clocks run at a quarter to four times their rate, and the time of day jumps.
    Clocks,
    /// Some of everything, with a compacted topic.
    Compaction,
    /// Nodes on empty disks found a cluster, join it and replace each other, and the controller balances.
    Formation,
    /// Transactional producers and exactly-once processors, in both group protocols.
    Transactions,
    /// A load that never stops on finite disks, with moves, full disks and the recovery commands.
    Endurance,
    /// Tiered topics in a bucket that fails, and a restore from it.
    Tiering,
    /// Two clusters with a mirror, which ends in a promotion, a failover and the way back, or a recreated
    /// source.
    Mirrors,
    /// An operator drops uploaded records by mistake, starts old copies of nodes and of the bucket, and
    /// restores beside a living owner.
    Archive,
    /// Nodes in three racks. Racks fail, nodes die and return, and the controller heals.
    Racks,
    /// A queue with slow and frozen workers, large and poison jobs, added partitions and deletions.
    Queues,
    /// Drives take 100 ms and more for each write during the whole run, and a node stays down for a while.
    SlowDrives,
}

/// Faults, situations and clients that a run can do without.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    /// A process is killed.
    Kills,
    /// One machine loses power, or all of them do.
    PowerLosses,
    /// A machine loses power during startup.
    InterruptedStarts,
    /// A process gets SIGTERM.
    CleanStops,
    /// A process does not run for a while.
    Pauses,
    /// One core does not run for a while.
    Stalls,
    /// Turns take long in proportion to their work.
    SlowTurns,
    /// A disk is slow, or completes nothing for a while.
    SlowDisks,
    /// No file can be created for a while.
    FullDisks,
    /// A write ends with an I/O error.
    FailedWrites,
    /// A wall clock jumps, or a clock runs at the wrong rate.
    ClockJumps,
    /// Connections are reset.
    Disconnects,
    /// The network is partitioned.
    NetworkPartitions,
    /// A node has little bandwidth.
    NarrowLinks,
    /// A group member dies without leaving, and comes back later.
    Deaths,
    /// Records expire.
    Retention,
    /// One node has a much shorter default retention than the others.
    MixedDefaults,
    /// The topic has hundreds of partitions.
    ManyPartitions,
    /// Segments and journals of a stopped node are corrupted below the marks.
    Rot,
    /// The last records of a crashed node are corrupted.
    CorruptTails,
    /// The marks of a crashed node are corrupted.
    CorruptMarks,
    /// The metadata log or the vote of a crashed node is corrupted or removed.
    CorruptMetadata,
    /// Segments are corrupted under a running process, and the page cache is dropped.
    LiveCorruption,
    /// A node loses its disk, and an operator replaces it.
    LostDisks,
    /// The directed situation of the seed, or its recovery command.
    Situation,
    /// Producers of our client library. The first one stays.
    Producers,
    /// Producers that behave as librdkafka and the Java client do.
    StockProducers,
    /// Clients that read all partitions.
    Consumers,
    /// Clients that commit offsets without being members of their group.
    Committers,
    /// Members of a consumer group.
    Members,
    /// Clients that delete records and create topics.
    Administrators,
    /// Operators that reassign partitions.
    Movers,
    /// A client that deletes a topic and creates it again.
    Recyclers,
    /// An operator who requests passes of compaction, and switches it off and on.
    Compactors,
}

/// One run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub seed: u64,
    pub profile: Profile,
    /// 1, 3 or 5; without it the seed chooses.
    pub nodes: Option<usize>,
    /// Random faults last this long at most. The seed has a limit of its own, which counts when it is
    /// lower.
    pub until_ms: Option<u64>,
    pub without: BTreeSet<Kind>,
    /// Faults, requests and responses are printed.
    pub prints: bool,
}

impl Plan {
    /// A seed of the default profile with everything that is in it.
    #[must_use]
    pub fn of(seed: u64) -> Plan {
        Plan {
            seed,
            ..Plan::default()
        }
    }

    /// Whether something is part of the run.
    #[must_use]
    pub fn has(&self, kind: Kind) -> bool {
        !self.without.contains(&kind)
    }
}

fn write_name(value: &impl ValueEnum, out: &mut fmt::Formatter<'_>) -> fmt::Result {
    let name = value.to_possible_value();
    out.write_str(name.expect("every value has a name").get_name())
}

/// As the command line names it.
impl fmt::Display for Profile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_name(self, out)
    }
}

/// The arguments of `cargo sim` that repeat it.
impl fmt::Display for Plan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.profile != Profile::default() {
            write!(out, "--profile {} ", self.profile)?;
        }
        if let Some(nodes) = self.nodes {
            write!(out, "--nodes {nodes} ")?;
        }
        write!(out, "--seeds {}", self.seed)?;
        if let Some(until_ms) = self.until_ms {
            write!(out, " --until-ms {until_ms}")?;
        }
        for (at, kind) in self.without.iter().enumerate() {
            out.write_str(if at == 0 { " --without " } else { "," })?;
            write_name(kind, out)?;
        }
        Ok(())
    }
}
