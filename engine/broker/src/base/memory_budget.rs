//! What a node's memory adds up to: every large consumer has a bound of its own, and their sum is
//! what the process stays within. Said by the log at the start, by `highwater doctor` and with the
//! counters; `perf/run isolation` holds the process to it.
//!
//! The sum has to fit what the process may take, which a container or a unit makes less than the machine
//! has ([`fit`]): defaults are reduced until it does, and what an operator wrote is never changed but
//! refused where it cannot fit. A node that is ended by the kernel in the night is worse than none.
//!
//! Topics and replicas get what the other pools leave (`partition_memory_bytes`), and the metrics add them
//! as they are. The page cache is the system's, and is not counted.

use highwater_base::limits::{
    ARENA_CHUNK_BYTES, ARENA_CHUNKS_AHEAD, DISK_OPERATIONS_MAX, MAILBOX_BYTES, TLS_SHARES,
    WRITE_COPY_BYTES_MAX,
};
use highwater_meta::config::{NodeConfig, Origin};
use highwater_port::MemoryLimit;
use highwater_security::groups::GROUPS_BYTES_MAX;

/// The program, its first core, and what core 0 keeps of the metadata of few topics.
const PROCESS_BYTES: usize = 64 << 20;
const DECODER_BYTES: usize = 128 << 20;
/// A further core: the unused part of its arena, and its thread, io_uring, histograms and decompressors.
const CORE_BYTES: usize = (ARENA_CHUNKS_AHEAD + 1) * ARENA_CHUNK_BYTES + (12 << 20);
/// Subscriptions get the size of the tail caches divided by this.
const SUBSCRIPTION_SHARES: usize = 8;
/// An idle connection: its receive buffer, its tasks, its place in the tables.
const IDLE_CONNECTION_BYTES: usize = 8 << 10;
/// The keys and the session of a connection with TLS.
const TLS_CONNECTION_BYTES: usize = 8 << 10;
/// Responses get the receive buffers divided by the first, and their records by the second.
const RESPONSE_SHARES: usize = 2;
const UNSENT_RECORDS_SHARES: usize = 4;
/// A request may take so much, however small that share is.
pub(crate) const REQUEST_BYTES_MIN: usize = 16 << 20;
/// Room for a chunk of the bucket for each of a dozen parties.
const UNSENT_RECORDS_BYTES_MIN: usize = 32 << 20;
/// A group with a few committed offsets. Raising `groups_max` raises the default memory of groups too.
const GROUP_BYTES: usize = 2 << 10;
/// The groups of a login, and the copy in `Caller::narrowed`.
const CALLER_GROUPS_BYTES: usize = 2 * GROUPS_BYTES_MAX;
const USUAL_CALLER_GROUPS_BYTES: usize = 32 << 10;
/// A port's revocation lists, from a file of the largest size with the shortest entries.
const REVOCATION_LISTS_BYTES: usize = 24 << 20;
/// Parsing such a file while the previous lists are in use. The ports reload one after another.
const REVOCATION_RELOAD_BYTES: usize = 96 << 20;

/// How much of the memory there is the reduced defaults take, in percent: topics, partitions and the page
/// cache live from the rest.
const SHARE_PERCENT: u64 = 75;
/// The same with the pools that only careless clients fill.
const TOTAL_PERCENT: u64 = 90;
/// The read cache gets this fraction of what the other pools leave of that.
const READ_CACHE_SHARES: u64 = 4;
/// An operator who has lowered the tail cache below its default wants to save memory, and gets no read
/// cache.
const READ_CACHE_TAIL_MB_MIN: usize = 128;
/// Reduced defaults for the state of clients take at most one in so many of those bytes.
const CLIENT_STATE_SHARES: u64 = 3;
/// What the defaults are not reduced below. Such a node serves a few clients, slowly.
const TAIL_CACHE_MB_MIN: usize = 16;
const FRAME_BYTES_MIN: usize = 16 << 20;
const COMPACTION_MAP_BYTES_MIN: usize = 1 << 20;
const CONNECTIONS_MIN: usize = 1000;
const TIER_MEMORY_MB_MIN: usize = 8;
const MIRROR_MEMORY_MB_MIN: usize = 8;
const GROUPS_MIN: usize = 1000;
const CLIENT_STATE_BYTES_MIN: usize = 512 << 10;

/// The bounds in bytes, over all cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// Recent records, and what waits for the disk (`tail_cache_mb`).
    pub tail_cache_bytes: usize,
    /// More recent records, and history (`read_cache_mb`).
    pub read_cache_bytes: usize,
    /// Requests that are being received (`receive_buffers_mb`).
    pub receive_bytes: usize,
    /// Requests that wait, and responses that clients have not read.
    pub responses_bytes: usize,
    /// The records of such responses that are not in the tail cache or in files.
    pub unsent_records_bytes: usize,
    /// The sessions and buffers of clients, if a listener has TLS.
    pub tls_bytes: usize,
    /// The fixed memory of each core after the first.
    pub cores_bytes: usize,
    /// Copies of what may change while the device reads it.
    pub write_copies_bytes: usize,
    /// What consumers have subscribed to (an eighth of `tail_cache_mb`). Fetch sessions get as much again.
    pub subscriptions_bytes: usize,
    /// The rings between cores.
    pub rings_bytes: usize,
    /// Idle connections (`connections_max`).
    pub connections_bytes: usize,
    /// The part of that for logins with unusually many groups.
    large_logins_bytes: usize,
    /// Consumer groups and their committed offsets (`group_memory_bytes`).
    pub groups_bytes: usize,
    /// The producers of all partitions (`producer_memory_bytes`).
    pub producers_bytes: usize,
    /// The aborted transactions of all partitions (`aborted_transaction_memory_bytes`).
    pub aborted_bytes: usize,
    /// The transaction coordinator (`transactional_id_memory_bytes`).
    pub transactional_ids_bytes: usize,
    /// The key maps of passes (`compaction_map_bytes`).
    pub compaction_bytes: usize,
    /// Uploads and the cache of the bucket, if there is one (`tier_memory_mb`).
    pub tier_bytes: usize,
    /// The process that decodes records for the console, if it has a source of schemas.
    pub decoder_bytes: usize,
    /// What mirrors have fetched and not yet stored (`mirror_memory_mb`).
    pub mirror_bytes: usize,
    /// Certificate revocation lists (`tls_crl_file`, `peer_crl_file`).
    pub revocations_bytes: usize,
}

/// Each port that asks for certificates loads its own copy of the lists.
fn revocations_bytes(config: &NodeConfig) -> usize {
    let listeners = config.listener.values().filter(|it| {
        matches!(&it.client_auth[..], "required" | "requested")
            && !(it.tls_crl_file.is_empty() && config.tls_crl_file.is_empty())
    });
    let of_peers = config.peer_tls != "off" && !config.peer_crl_file.is_empty();
    match listeners.count() + usize::from(of_peers) {
        0 => 0,
        ports => REVOCATION_RELOAD_BYTES + ports * REVOCATION_LISTS_BYTES,
    }
}

/// The most that one request may need: a core's share of the pool for waiting requests and responses.
pub(crate) fn request_bytes_max(config: &NodeConfig) -> usize {
    ((config.receive_buffers_mb << 20) / RESPONSE_SHARES).max(REQUEST_BYTES_MIN)
}

impl MemoryBudget {
    /// What a configuration allows on so many cores.
    #[must_use]
    pub fn of(config: &NodeConfig, cores: usize) -> MemoryBudget {
        let has_groups = !config.tls_group_rules.is_empty()
            || config
                .issuers()
                .iter()
                .any(|it| !it.rules.groups_claim.is_empty());
        let receive_bytes = (config.receive_buffers_mb << 20) * cores;
        let has_tls = config
            .listener
            .values()
            .any(|it| it.protocol.to_ascii_uppercase().ends_with("SSL"));
        MemoryBudget {
            tail_cache_bytes: (config.tail_cache_mb << 20) * cores,
            read_cache_bytes: config.read_cache_bytes() * cores,
            receive_bytes,
            responses_bytes: receive_bytes / RESPONSE_SHARES,
            unsent_records_bytes: UNSENT_RECORDS_BYTES_MIN
                .max(receive_bytes / UNSENT_RECORDS_SHARES),
            tls_bytes: usize::from(has_tls)
                * (receive_bytes / TLS_SHARES + config.connections_max * TLS_CONNECTION_BYTES),
            cores_bytes: CORE_BYTES * cores.saturating_sub(1),
            write_copies_bytes: DISK_OPERATIONS_MAX * WRITE_COPY_BYTES_MAX * cores,
            subscriptions_bytes: (config.tail_cache_mb << 20) / SUBSCRIPTION_SHARES * cores,
            rings_bytes: MAILBOX_BYTES * cores * cores,
            connections_bytes: config.connections_max
                * (IDLE_CONNECTION_BYTES + usize::from(has_groups) * CALLER_GROUPS_BYTES),
            large_logins_bytes: usize::from(has_groups)
                * config.connections_max
                * (CALLER_GROUPS_BYTES - USUAL_CALLER_GROUPS_BYTES),
            compaction_bytes: config.compaction_map_bytes * cores,
            mirror_bytes: config.mirror_memory_mb << 20,
            revocations_bytes: revocations_bytes(config),
            decoder_bytes: if [
                &config.schema_registry_url,
                &config.schema_registry_file,
                &config.schema_dir,
            ]
            .iter()
            .all(|it| it.is_empty())
            {
                0
            } else {
                DECODER_BYTES
            },
            tier_bytes: if !config.has_buckets() {
                0
            } else {
                (config.tier_memory_mb << 20) * cores
            },
            groups_bytes: match config.origins.get("group_memory_bytes") {
                None | Some(Origin::Memory) => config
                    .group_memory_bytes
                    .max(config.groups_max * GROUP_BYTES),
                Some(_) => config.group_memory_bytes,
            },
            producers_bytes: config.producer_memory_bytes,
            aborted_bytes: config.aborted_transaction_memory_bytes,
            transactional_ids_bytes: config.transactional_id_memory_bytes,
        }
    }

    /// The parts by name, for the operations endpoint.
    #[must_use]
    pub fn pools(&self) -> Vec<(&'static str, usize)> {
        vec![
            ("process", PROCESS_BYTES),
            ("tail_cache", self.tail_cache_bytes),
            ("read_cache", self.read_cache_bytes),
            ("receive_buffers", self.receive_bytes),
            ("cores", self.cores_bytes),
            // Cores lend records instead of copying them. The series stays for existing queries.
            ("copies", 0),
            ("write_copies", self.write_copies_bytes),
            ("subscriptions", self.subscriptions_bytes),
            ("rings", self.rings_bytes),
            ("connections", self.connections_bytes),
            ("groups", self.groups_bytes),
            ("producers", self.producers_bytes),
            ("aborted_transactions", self.aborted_bytes),
            ("transactional_ids", self.transactional_ids_bytes),
            ("compaction", self.compaction_bytes),
            ("tiered_storage", self.tier_bytes),
            ("schema_decoder", self.decoder_bytes),
            ("mirrors", self.mirror_bytes),
            ("revocation_lists", self.revocations_bytes),
            ("responses", self.responses_bytes),
            ("unsent_records", self.unsent_records_bytes),
            ("fetch_sessions", self.subscriptions_bytes),
            ("tls", self.tls_bytes),
        ]
    }

    /// The pools that a busy node fills. The others fill only while many clients do not read, and never
    /// keep a node from starting.
    fn usual_bytes(&self) -> usize {
        self.total_bytes()
            - self.responses_bytes
            - self.unsent_records_bytes
            - self.subscriptions_bytes
            - self.tls_bytes
            - self.large_logins_bytes
    }

    /// All of it.
    #[must_use]
    pub fn total_bytes(&self) -> usize {
        self.pools().into_iter().map(|(_, bytes)| bytes).sum()
    }
}

/// A configuration whose budget cannot fit the memory there is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the node may use {wanted_mb} MiB of memory, but the limit is {limit_mb} MiB ({set_by}), so \
     the kernel could kill it. Give it more memory, lower {keys}, or set fewer cores"
)]
pub struct DoesNotFit {
    pub wanted_mb: u64,
    pub limit_mb: u64,
    pub set_by: String,
    /// Those that weigh most, with their values.
    pub keys: String,
}

/// The configuration with its defaults reduced to what `limit` has room for. The rest of the memory goes to
/// the read cache, and to topics and replicas.
///
/// # Errors
/// What the operator wrote takes more than there is.
pub fn fit(
    config: &NodeConfig,
    cores: usize,
    limit: &MemoryLimit,
) -> Result<NodeConfig, DoesNotFit> {
    let mut fitted = fit_pools(config, cores, limit)?;

    let is_reduced = MemoryBudget::of(&fitted, cores) != MemoryBudget::of(config, cores);
    if fitted.read_cache_mb < 0 && !is_reduced && fitted.tail_cache_mb >= READ_CACHE_TAIL_MB_MIN {
        let pools = MemoryBudget::of(&fitted, cores).total_bytes() + fitted.partition_memory_bytes;
        let rest = (limit.bytes / 100 * TOTAL_PERCENT).saturating_sub(pools as u64);
        fitted.read_cache_mb = (rest / READ_CACHE_SHARES / cores as u64) as i64 >> 20;
        fitted
            .origins
            .insert("read_cache_mb".to_owned(), Origin::Memory);
    }

    if fitted.partition_memory_bytes == 0 {
        let pools = MemoryBudget::of(&fitted, cores).total_bytes() as u64;
        let least = limit.bytes / 100 * (100 - TOTAL_PERCENT);
        // The other half is for the page cache.
        let rest = limit
            .bytes
            .saturating_sub(pools)
            .clamp(least, limit.bytes / 2);
        fitted.partition_memory_bytes = rest as usize;
        fitted
            .origins
            .insert("partition_memory_bytes".to_owned(), Origin::Memory);
    }
    Ok(fitted)
}

fn fit_pools(
    config: &NodeConfig,
    cores: usize,
    limit: &MemoryLimit,
) -> Result<NodeConfig, DoesNotFit> {
    let usual = |config: &NodeConfig| MemoryBudget::of(config, cores).usual_bytes() as u64;
    let share = limit.bytes / 100 * SHARE_PERCENT;
    let least_receive_mb = reduce(config, 1, 1).receive_buffers_mb;
    let fits = |config: &NodeConfig| {
        let total = MemoryBudget::of(config, cores).total_bytes() as u64;
        // The other pools follow the receive buffers, so further reductions would not shrink them.
        let is_least = config.receive_buffers_mb == least_receive_mb;
        usual(config) <= share && (total <= limit.bytes / 100 * TOTAL_PERCENT || is_least)
    };
    if fits(config) {
        return Ok(config.clone());
    }
    let state_bytes = config.group_memory_bytes
        + config.producer_memory_bytes
        + config.aborted_transaction_memory_bytes
        + config.transactional_id_memory_bytes;
    let state_permille = (share / CLIENT_STATE_SHARES) as usize / state_bytes.div_ceil(1000);
    let reduced = (1..=1000)
        .rev()
        .map(|permille| reduce(config, permille, permille.min(state_permille)));
    let mut least = None;
    for candidate in reduced {
        if fits(&candidate) {
            return Ok(candidate);
        }
        least = Some(candidate);
    }
    match least {
        Some(least) if usual(&least) <= limit.bytes => Ok(least),
        least => {
            let least = least.as_ref().unwrap_or(config);
            Err(DoesNotFit {
                wanted_mb: usual(least) >> 20,
                limit_mb: limit.bytes >> 20,
                set_by: limit.set_by.clone(),
                keys: heaviest_keys(least, cores),
            })
        }
    }
}

/// The configuration with so many thousandths of the defaults for buffers, and for the state of clients.
fn reduce(config: &NodeConfig, permille: usize, state_permille: usize) -> NodeConfig {
    let mut new = config.clone();
    let mut reduce_to = |permille: usize, key: &str, value: &mut usize, least: usize| {
        let smaller = (*value * permille / 1000).max(least);
        if smaller < *value && !config.origins.contains_key(key) {
            *value = smaller;
            new.origins.insert(key.to_owned(), Origin::Memory);
        }
    };
    let mut reduce = |key, value: &mut usize, least| reduce_to(permille, key, value, least);
    reduce("tail_cache_mb", &mut new.tail_cache_mb, TAIL_CACHE_MB_MIN);
    reduce("frame_bytes_max", &mut new.frame_bytes_max, FRAME_BYTES_MIN);
    // Two of the largest requests have to fit, whoever chose their size.
    let two_frames_mb = (2 * new.frame_bytes_max).div_ceil(1 << 20);
    reduce(
        "receive_buffers_mb",
        &mut new.receive_buffers_mb,
        two_frames_mb,
    );
    reduce("connections_max", &mut new.connections_max, CONNECTIONS_MIN);
    if config.has_buckets() {
        reduce(
            "tier_memory_mb",
            &mut new.tier_memory_mb,
            TIER_MEMORY_MB_MIN,
        );
    }
    reduce(
        "mirror_memory_mb",
        &mut new.mirror_memory_mb,
        MIRROR_MEMORY_MB_MIN,
    );
    reduce("groups_max", &mut new.groups_max, GROUPS_MIN);
    reduce(
        "compaction_map_bytes",
        &mut new.compaction_map_bytes,
        COMPACTION_MAP_BYTES_MIN,
    );
    for (key, bytes) in [
        ("group_memory_bytes", &mut new.group_memory_bytes),
        ("producer_memory_bytes", &mut new.producer_memory_bytes),
        (
            "aborted_transaction_memory_bytes",
            &mut new.aborted_transaction_memory_bytes,
        ),
        (
            "transactional_id_memory_bytes",
            &mut new.transactional_id_memory_bytes,
        ),
    ] {
        reduce_to(state_permille, key, bytes, CLIENT_STATE_BYTES_MIN);
    }
    new
}

/// The keys behind the two largest parts of the budget.
fn heaviest_keys(config: &NodeConfig, cores: usize) -> String {
    let budget = MemoryBudget::of(config, cores);
    let in_bytes = |key, bytes| (bytes, key, bytes);
    let mut keys = [
        (
            budget.tail_cache_bytes,
            "tail_cache_mb",
            config.tail_cache_mb,
        ),
        (
            budget.read_cache_bytes,
            "read_cache_mb",
            config.read_cache_bytes() >> 20,
        ),
        (
            budget.receive_bytes,
            "receive_buffers_mb",
            config.receive_buffers_mb,
        ),
        (
            budget.connections_bytes,
            "connections_max",
            config.connections_max,
        ),
        if budget.groups_bytes > config.group_memory_bytes {
            (budget.groups_bytes, "groups_max", config.groups_max)
        } else {
            in_bytes("group_memory_bytes", budget.groups_bytes)
        },
        (budget.tier_bytes, "tier_memory_mb", config.tier_memory_mb),
        in_bytes("producer_memory_bytes", budget.producers_bytes),
        in_bytes("aborted_transaction_memory_bytes", budget.aborted_bytes),
        in_bytes(
            "transactional_id_memory_bytes",
            budget.transactional_ids_bytes,
        ),
    ];
    keys.sort_by_key(|(bytes, _, _)| std::cmp::Reverse(*bytes));
    let largest = keys[..2].iter().map(|(bytes, key, value)| {
        format!(
            "{key} ({value}, which is {} MiB on {cores} core(s))",
            bytes >> 20
        )
    });
    largest.collect::<Vec<_>>().join(" or ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(mib: u64) -> MemoryLimit {
        MemoryLimit {
            bytes: mib << 20,
            set_by: "that of a test".to_owned(),
        }
    }

    fn configured(sets: &[(&str, &str)]) -> NodeConfig {
        let pairs = sets
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()));
        NodeConfig::load(None, [], &pairs.collect::<Vec<_>>()).expect("valid")
    }

    #[test]
    fn defaults_are_reduced_to_the_memory_there_is() {
        let defaults = configured(&[]);
        let plenty = fit(&defaults, 2, &limit(64 << 10)).expect("it fits");
        assert_eq!(plenty.tail_cache_mb, defaults.tail_cache_mb);
        assert_eq!(plenty.receive_buffers_mb, defaults.receive_buffers_mb);
        for mib in [200, 512, 1024] {
            let small = fit(&defaults, 1, &limit(mib)).expect("it fits");
            let total = MemoryBudget::of(&small, 1).usual_bytes() as u64;
            assert!(total <= (mib << 20) * 3 / 4, "{mib}: {total}");
            let whole = MemoryBudget::of(&small, 1).total_bytes() as u64;
            assert!(mib < 512 || whole <= (mib << 20) * 9 / 10, "{mib}: {whole}");
            assert!(small.receive_buffers_mb << 20 >= 2 * small.frame_bytes_max);
        }
    }

    #[test]
    fn the_read_cache_gets_a_quarter_of_what_is_left() {
        let size = |sets, cores, mib| {
            let fitted = fit(&configured(sets), cores, &limit(mib)).expect("it fits");
            fitted.read_cache_bytes() >> 20
        };
        // The other pools take 2,882 MiB of the 58,982 that are 90 %.
        assert!((14_000..14_050).contains(&size(&[], 1, 64 << 10)));
        assert!((1400..1750).contains(&size(&[], 8, 64 << 10)));
        for mib in [1024, 2048, 3072] {
            assert_eq!(size(&[], 1, mib), 0, "{mib}");
        }
        assert!(size(&[("tail_cache_mb", "256")], 1, 64 << 10) > 13_000);
        assert_eq!(size(&[("tail_cache_mb", "64")], 1, 64 << 10), 0);
        assert_eq!(size(&[("read_cache_mb", "0")], 1, 64 << 10), 0);
        assert_eq!(size(&[("read_cache_mb", "7")], 1, 64 << 10), 7);

        let too_large = configured(&[("read_cache_mb", "2048")]);
        let error = fit(&too_large, 1, &limit(1024)).expect_err("it cannot fit");
        assert!(error.to_string().contains("read_cache_mb (2048"), "{error}");
    }

    #[test]
    fn topics_and_replicas_get_the_rest_of_the_memory() {
        for mib in [512, 1024, 4096, 64 << 10] {
            let fitted = fit(&configured(&[]), 1, &limit(mib)).expect("it fits");
            let rest = fitted.partition_memory_bytes as u64;
            let pools = MemoryBudget::of(&fitted, 1).total_bytes() as u64;
            assert!(pools + rest <= mib << 20, "{mib}: {pools} and {rest}");
            assert!(
                (mib / 11..=mib / 2).contains(&(rest >> 20)),
                "{mib}: {rest}"
            );
        }

        let config = configured(&[("partition_memory_bytes", "1MiB")]);
        let kept = fit(&config, 1, &limit(1024)).expect("it fits");
        assert_eq!(kept.partition_memory_bytes, 1 << 20);
    }

    #[test]
    fn what_an_operator_wrote_is_kept_or_refused_with_the_numbers() {
        let config = configured(&[("tail_cache_mb", "600")]);
        let kept = fit(&config, 1, &limit(1024)).expect("it fits");
        assert_eq!(kept.tail_cache_mb, 600);
        let refused = fit(&config, 2, &limit(1024)).expect_err("it does not fit");
        assert_eq!(refused.limit_mb, 1024);
        assert!(refused.wanted_mb > 1200);
        let text = refused.to_string();
        assert!(
            text.contains("tail_cache_mb (600, which is 1200 MiB on 2 core(s))"),
            "{text}"
        );
        assert!(
            text.contains("the limit is 1024 MiB (that of a test)"),
            "{text}"
        );
    }

    #[test]
    fn the_rings_of_64_cores_take_less_than_40_mb() {
        assert!(MemoryBudget::of(&configured(&[]), 64).rings_bytes <= 40_000_000);
    }

    #[test]
    fn a_raised_groups_max_raises_the_default_memory_of_groups() {
        let config = configured(&[("groups_max", "1048576")]);
        assert_eq!(MemoryBudget::of(&config, 1).groups_bytes, 2 << 30);
    }

    #[test]
    fn revocation_lists_count_for_each_port_that_loads_them() {
        let mib = |config: &NodeConfig| MemoryBudget::of(config, 64).revocations_bytes >> 20;
        let mut config = configured(&[]);
        for (name, client_auth) in [("A", "required"), ("B", "requested"), ("C", "none")] {
            config.listener.entry(name.into()).or_default().client_auth = client_auth.into();
        }
        config.peer_crl_file = "nodes.crl".into();
        assert_eq!(mib(&config), 0);
        config.listener.entry("A".into()).or_default().tls_crl_file = "own.crl".into();
        assert_eq!(mib(&config), 96 + 24);
        config.tls_crl_file = "shared.crl".into();
        assert_eq!(mib(&config), 96 + 2 * 24);
        config.peer_tls = "require".into();
        assert_eq!(mib(&config), 96 + 3 * 24);
    }

    #[test]
    fn the_budget_follows_the_keys_and_the_cores() {
        let sets = [
            ("tail_cache_mb".to_string(), "96".to_string()),
            ("receive_buffers_mb".to_string(), "256".to_string()),
            ("connections_max".to_string(), "1024".to_string()),
            ("group_memory_bytes".to_string(), "4194304".to_string()),
        ];
        let config = NodeConfig::load(None, [], &sets).expect("valid");
        let one = MemoryBudget::of(&config, 1);
        assert_eq!(
            one.usual_bytes() - MAILBOX_BYTES,
            (64 + 96 + 12 + 256 + 4 + 64 + 8 + 4 + 512 + 128 + 256 + 128) << 20
        );
        assert_eq!(one.total_bytes() - one.usual_bytes(), (128 + 64 + 12) << 20);
        let four = MemoryBudget::of(&config, 4);
        assert_eq!(
            four.usual_bytes() - 16 * MAILBOX_BYTES,
            (64 + 3 * 24 + 4 * (96 + 12 + 256 + 4 + 64) + 8 + 4 + 512 + 128 + 256 + 128) << 20
        );
    }
}
