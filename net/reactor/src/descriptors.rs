//! The process's descriptors: raises the limit, and cuts the bounds of connections and open files
//! to what it allows, so that clients can never use up what the log needs.

use crate::config::ReactorConfig;
use crate::dial::CONNECTS_MAX;
use crate::places::spare_places;
use crate::splice::CLOSING_SOCKETS_MAX;

/// Descriptors of a core besides its files: rings, doorbells, a pipe, and sockets that are being closed.
const PER_CORE: usize = 16 + CLOSING_SOCKETS_MAX;
/// Descriptors for listeners, the disk helper, and whatever else the process opens.
const RESERVED: usize = 128;
/// Open files a core cannot do without: each operation under way may need one of its own.
const FILES_PER_CORE_MIN: usize = 64;

/// Connections with which a node is of any use.
const CONNECTIONS_MIN: usize = 16;

/// The fewest and the most peer connections that a member of a cluster provides for.
const PEERS_MIN: usize = 1024;
const PEERS_MAX: usize = 65_536;
/// The buffers and tasks of a peer connection while its frames are small.
const PEER_BYTES: u64 = 32 << 10;

/// The peer connections that this process can afford: they may take an eighth of its descriptors and a
/// sixteenth of its memory. The descriptors are set aside at startup, so the cluster can grow while clients
/// use all of theirs.
#[must_use]
pub fn peer_capacity() -> usize {
    peers_within(
        raise_limit(),
        crate::memory_limit().map_or(u64::MAX, |it| it.bytes),
    )
}

fn peers_within(descriptors: usize, memory_bytes: u64) -> usize {
    let by_memory = (memory_bytes / 16 / PEER_BYTES) as usize;
    (descriptors / 8).min(by_memory).clamp(PEERS_MIN, PEERS_MAX)
}

/// Uses as many descriptors as the system allows; how many that is.
pub(crate) fn raise_limit() -> usize {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the struct lives for both calls.
    unsafe {
        if libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) == 0 {
            let soft = limit.rlim_cur;
            limit.rlim_cur = limit.rlim_max;
            if libc::setrlimit(libc::RLIMIT_NOFILE, &limit) != 0 {
                limit.rlim_cur = soft;
            }
        }
    }
    usize::try_from(limit.rlim_cur).unwrap_or(usize::MAX)
}

/// The limit is below what a node cannot do without.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the limit of open files is {limit}, and a node of {cores} core(s) needs {needed}; raise the hard \
     limit (ulimit -Hn, LimitNOFILE= in systemd, --ulimit nofile= in Docker), or set fewer cores"
)]
pub struct TooFewDescriptors {
    pub limit: usize,
    pub cores: usize,
    pub needed: usize,
}

/// Raises the soft limit of descriptors to the hard one, and checks that a node can run with it.
///
/// # Errors
/// The hard limit is too low.
pub fn require_descriptors(cores: usize) -> Result<(), TooFewDescriptors> {
    enough(raise_limit(), cores)
}

fn enough(limit: usize, cores: usize) -> Result<(), TooFewDescriptors> {
    let needed = fixed(cores) + CONNECTIONS_MIN;
    if limit < needed {
        return Err(TooFewDescriptors {
            limit,
            cores,
            needed,
        });
    }
    Ok(())
}

/// What is taken whatever clients do.
fn fixed(cores: usize) -> usize {
    RESERVED + (PER_CORE + FILES_PER_CORE_MIN) * cores
}

/// What a limit of descriptors is enough for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DescriptorBudget {
    /// Connections of the process.
    pub connections_max: usize,
    /// Data files each core keeps open.
    pub open_files_max: usize,
    /// The limit at which the wanted bounds would not be cut.
    pub wanted: usize,
}

impl DescriptorBudget {
    /// Cuts the bounds to what `limit` allows: three quarters of what is free for connections at
    /// the most, and the rest for the files of the cores.
    #[must_use]
    pub fn of(
        limit: usize,
        cores: usize,
        connections_max: usize,
        open_files_max: usize,
    ) -> DescriptorBudget {
        let fixed = fixed(cores);
        let free = limit.saturating_sub(fixed);
        let connections = connections_max.min(free / 4 * 3).max(1);
        // A handshake has two descriptors, and a displaced connection keeps its own for a moment.
        let spare = |connections| 3 * spare_places(connections);
        let files = free.saturating_sub(connections + spare(connections)) / cores.max(1);
        let for_files = open_files_max.saturating_sub(FILES_PER_CORE_MIN) * cores;
        // A third more than the connections, so that three quarters are enough for them.
        let for_both = connections_max
            + (for_files + spare(connections_max)).max(connections_max.div_ceil(3) + 4);
        DescriptorBudget {
            connections_max: connections,
            open_files_max: open_files_max.min(files.saturating_add(FILES_PER_CORE_MIN)),
            wanted: fixed + for_both,
        }
    }
}

/// Cuts the bounds of a configuration to what `limit` allows, with a line in the log for each.
pub(crate) fn fit(mut config: ReactorConfig, limit: usize) -> ReactorConfig {
    let peers = config.peer_connections_max;
    // A connection that is being made has two descriptors.
    let peers = peers + peers.min(CONNECTS_MAX * config.cores);
    let (connections, files) = (config.connections_max, config.open_files_max);
    let left = limit.saturating_sub(peers + config.other_descriptors);
    let budget = DescriptorBudget::of(left, config.cores, connections, files);
    if budget.connections_max < connections {
        tracing::warn!(
            descriptors = limit,
            wanted = connections,
            connections_max = budget.connections_max,
            "the limit of open files is too low for so many connections; raise it (ulimit -n, \
             LimitNOFILE)"
        );
    }
    if budget.open_files_max < files {
        tracing::info!(
            descriptors = limit,
            wanted = files,
            open_files_max = budget.open_files_max,
            "fewer data files stay open than configured: the limit of open files is lower"
        );
    }
    config.connections_max = budget.connections_max;
    config.open_files_max = budget.open_files_max;
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_the_limit_it_names_nothing_is_cut() {
        for (cores, connections, files) in [(1, 20_000, 1024), (4, 20_000, 65_536), (64, 9, 64)] {
            let wanted = DescriptorBudget::of(0, cores, connections, files).wanted;
            let budget = DescriptorBudget::of(wanted, cores, connections, files);
            assert_eq!(budget.connections_max, connections);
            assert_eq!(budget.open_files_max, files);
        }
    }

    #[test]
    fn descriptors_for_peers_are_set_aside() {
        let config = ReactorConfig {
            connections_max: 500,
            peer_connections_max: 100,
            ..ReactorConfig::default()
        };
        let enough = DescriptorBudget::of(0, 1, 500, config.open_files_max).wanted;
        let limit = enough + 100 + CONNECTS_MAX;
        assert_eq!(
            fit(config.clone(), limit).open_files_max,
            config.open_files_max
        );
        assert!(fit(config.clone(), limit - 1).open_files_max < config.open_files_max);
    }

    #[test]
    fn too_low_a_limit_is_refused_with_the_number_needed() {
        for cores in [1, 2, 64] {
            let refused = enough(50, cores).expect_err("too few");
            assert_eq!(enough(refused.needed, cores), Ok(()));
            assert_eq!(
                enough(refused.needed - 1, cores).map_err(|no| no.needed),
                Err(refused.needed)
            );
            let text = refused.to_string();
            assert!(
                text.contains("is 50") && text.contains(&refused.needed.to_string()),
                "{text}"
            );
        }
    }

    #[test]
    fn clients_cannot_use_up_what_files_need() {
        for limit in [300, 1024, 4096, 20_000, 65_536] {
            for cores in [1, 2, 16] {
                let budget = DescriptorBudget::of(limit, cores, 20_000, 65_536);
                let (connections, files) = (budget.connections_max, budget.open_files_max);
                let used = RESERVED + cores * (PER_CORE + files) + connections;
                let least = RESERVED + cores * (PER_CORE + FILES_PER_CORE_MIN) + 1;
                assert!(used <= limit.max(least), "{cores} cores, {limit}: {used}");
                assert!(files >= FILES_PER_CORE_MIN && connections >= 1);
            }
        }
    }

    #[test]
    fn peers_get_a_share_of_the_descriptors_and_of_the_memory() {
        assert_eq!(peers_within(4096, 256 << 30), PEERS_MIN);
        assert_eq!(peers_within(65_536, 256 << 30), 8192);
        assert_eq!(peers_within(65_536, 2 << 30), 4096);
        assert_eq!(peers_within(usize::MAX, u64::MAX), PEERS_MAX);
    }
}
