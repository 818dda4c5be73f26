//! The rules about nodes, voters, replicas and healing.

use highwater_health::Severity::{Critical, Notice, Warning};
use highwater_health::names;

use super::{Finding, Rule, counted, listed, rule, some_names, when};

pub(super) const RULES: &[Rule] = &[
    rule(
        "node-not-joined",
        Critical,
        "It joins when a majority of the voters is connected; start the nodes that are down.",
        |it| {
            when(
                !it.cluster.joined,
                "It has not joined its cluster, and serves no client.",
            )
        },
    ),
    rule(
        names::NO_CONTROLLER,
        Critical,
        "Start the nodes that are down; if all are up, fix the network between them.",
        |it| {
            when(
                it.cluster.joined && it.cluster.coordinator.is_none(),
                "It reaches no controller.",
            )
        },
    ),
    rule(
        names::NODES_DOWN,
        Warning,
        "Restart them, or fix the network between the nodes.",
        |it| listed("Nodes that it cannot reach", &it.cluster.unreachable),
    ),
    rule(
        "node-unfit",
        Warning,
        "Other nodes lead in its place. Check its disk, processors, memory and settings.",
        |it| when(true, format!("It is unhealthy: {}.", it.cluster.ailment?)),
    ),
    rule(
        names::UNAVAILABLE,
        Critical,
        "Start the nodes that have their replicas.",
        |it| {
            let count = it.cluster.judge_leaders([&it.damage.replicas])?;
            counted("Partitions without a reachable leader", count)
        },
    ),
    rule(
        "partitions-deadlocked",
        Critical,
        "Start the nodes that are down; `highwater partition recover` shows the remaining options.",
        |it| {
            counted(
                "Partitions that cannot elect a leader",
                it.cluster.deadlocked,
            )
        },
    ),
    rule(
        names::UNDER_MIN_ISR,
        Critical,
        "Start the nodes that are down.",
        |it| {
            let count = it.damage.replicas.under_min_isr;
            Some(Finding {
                topics: some_names(it.damage.under_min_isr_topics.iter().map(String::as_str)),
                ..counted("Partitions that reject acks=all", count)?
            })
        },
    ),
    rule(
        names::UNDER_REPLICATED,
        Warning,
        "The next node that fails may stop them.",
        |it| {
            counted(
                "Under-replicated partitions that it leads",
                it.damage.replicas.under_replicated,
            )
        },
    ),
    rule(
        "replicas-differ",
        Critical,
        "Its log names the partition and the offsets; see HighwaterReplicasDiffer in docs/runbooks.md.",
        |it| {
            let differ = it.sum(|core| core.scrub.digests_different) > 0;
            when(
                differ,
                "Since its start, it has found committed records that differ from the leader's.",
            )
        },
    ),
    rule(
        names::ELECTION_IN_DOUBT,
        Notice,
        "See HighwaterElectionInDoubt in docs/runbooks.md.",
        |it| {
            counted(
                "Elections in doubt in the last hour",
                it.last_hour.elections_in_doubt,
            )
        },
    ),
    rule(
        names::REFILLS_LEFT,
        Warning,
        "They are refilled once its replacement runs.",
        |it| {
            counted(
                "Partitions that lack the replica of a replaced node",
                it.cluster.refills_left,
            )
        },
    ),
    rule(
        names::INTERNAL_REPLICAS,
        Warning,
        "The balancer adds the others; or run `highwater partition balance TOPIC --replication-factor 3`.",
        |it| {
            let count = it.cluster.controller.as_ref()?.weak_internal_partitions;
            counted(
                "Partitions of internal topics with fewer than 3 replicas",
                count as u64,
            )
        },
    ),
    rule(names::NODE_REJECTED, Warning, "", |it| {
        listed(
            "The controller rejects a node",
            &it.cluster.controller.as_ref()?.rejections,
        )
    }),
    rule(
        names::VOTER_NEVER_JOINED,
        Warning,
        "Start them; if they run, their logs say why they cannot join.",
        |it| {
            let voters = &it.cluster.controller.as_ref()?.voters_never_joined;
            listed("Metadata voters that have never joined", voters)
        },
    ),
    rule(
        "voters-in-one-rack",
        Warning,
        "The controller moves votes to other racks once a node of each is up and healthy.",
        |it| {
            let rack = it.cluster.controller.as_ref()?.rack_of_majority.as_ref()?;
            when(
                true,
                format!("The cluster would have no controller without rack {rack}."),
            )
        },
    ),
    rule(
        "replicas-in-one-rack",
        Notice,
        "The balancer spreads them, unless it is off or they are pinned.",
        |it| {
            let count = it.cluster.controller.as_ref()?.crowded_partitions;
            counted(
                "Partitions with a majority of their replicas in one rack",
                count as u64,
            )
        },
    ),
    rule(
        "leader-rack-empty",
        Notice,
        "The next rack of the list leads. Check the spelling with `highwater config get`.",
        |it| {
            let racks = &it.cluster.controller.as_ref()?.empty_leader_racks;
            listed("Racks in leader.racks that have no node", racks)
        },
    ),
    rule(
        "healing-held-back",
        Warning,
        "Start them, or run `highwater cluster drain` for those that are gone for good.",
        |it| {
            let is_held_back = it.cluster.controller.as_ref()?.is_healing_held_back;
            when(
                is_held_back,
                "No replica is rebuilt, because too many nodes are down at once.",
            )
        },
    ),
    rule(
        "healing-without-leader",
        Critical,
        "Start their nodes; if those are gone for good, see `highwater partition recover`.",
        |it| {
            let count = it.cluster.controller.as_ref()?.unhealable_without_leader;
            counted(
                "Partitions on a lost node that have no leader to copy from",
                count as u64,
            )
        },
    ),
    rule(
        "healing-without-space",
        Warning,
        "Start that node, add another to its rack, or free disk space on the other nodes.",
        |it| {
            let count = it.cluster.controller.as_ref()?.unhealable_without_space;
            counted(
                "Partitions on a lost node that no other node can take",
                count as u64,
            )
        },
    ),
    rule(
        names::SETTINGS_DIFFER,
        Notice,
        "Give all nodes the same value.",
        |it| {
            listed(
                "Shared settings differ between nodes",
                &it.cluster.differing_settings,
            )
        },
    ),
];
