//! What happened in runs, by kind. A kind that never happens is tested by nobody: many seeds in which one
//! did not occur have failed.

macro_rules! counts {
    (mixed { $($field:ident: $name:literal,)* } other_profiles { $($others:tt)* }) => {
        counts! { $($field: $name,)* $($others)* }

        const KINDS_OF_MIXED: &[&str] = &[$($name,)*];
    };
    ($($field:ident: $name:literal,)*) => {
        /// See the module.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Counts {
            $(pub $field: u64,)*
        }

        impl Counts {
            /// Every kind by its name.
            #[must_use]
            pub fn kinds(&self) -> Vec<(&'static str, u64)> {
                vec![$(($name, self.$field),)*]
            }
        }

        impl std::ops::AddAssign for Counts {
            fn add_assign(&mut self, other: Counts) {
                $(self.$field += other.$field;)*
            }
        }

        impl Counts {
            /// Kinds that did not happen.
            #[must_use]
            pub fn missing(&self) -> Vec<&'static str> {
                let kinds = self.kinds().into_iter();
                kinds.filter(|it| it.1 == 0).map(|it| it.0).collect()
            }

            /// Kinds that did not happen although the profile `mixed` causes them.
            #[must_use]
            pub fn missing_of_mixed(&self) -> Vec<&'static str> {
                let missing = self.missing().into_iter();
                missing.filter(|it| KINDS_OF_MIXED.contains(it)).collect()
            }
        }

        impl std::fmt::Display for Counts {
            fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let kinds = self.kinds().into_iter().filter(|it| it.1 > 0);
                for (at, (name, count)) in kinds.enumerate() {
                    let separator = if at == 0 { "" } else { ", " };
                    write!(out, "{separator}{count} {name}")?;
                }
                Ok(())
            }
        }
    };
}

counts! {
    mixed {
        events: "events",
        kills: "kills",
        power_losses: "power losses",
        total_power_losses: "power losses of all nodes",
        interrupted_starts: "interrupted starts",
        replayed_bytes: "bytes replayed",
        clean_stops: "clean stops",
        pauses: "pauses",
        stalled_cores: "stalled cores",
        slow_turns: "periods of slow turns",
        failed_writes: "failed writes",
        fatal_exits: "fatal exits",
        full_disks: "full disks",
        slow_disks: "slow disks",
        stalled_disks: "stalled disks",
        wrong_clocks: "wrong clocks",
        disconnects: "disconnects",
        stalled_connections: "stalls of new connections",
        one_way_partitions: "one-way network partitions",
        isolated_nodes: "isolated nodes",
        narrow_links: "narrow links",
        corrupt_segments: "corrupt segments",
        corrupt_journals: "corrupt journals",
        corrupt_tails: "corrupt tails",
        corrupt_marks: "corrupt marks",
        corrupt_metadata: "corrupt metadata",
        live_corruptions: "live corruptions",
        lost_disks: "lost disks",
        stock_producers: "stock producers",
        paused_followers: "pauses of all followers",
        reset_replicas: "reset replicas",
        late_topics: "topics created beside a lagging voter",
        lasting_full_disks: "lasting full disks",
        reformatted_majorities: "reformatted majorities",
        other_voters: "nodes with other voters",
        restored_backups: "backups restored on a member",
        recoveries: "recoveries from a survivor",
        mixed_defaults: "runs with mixed defaults",
        many_partitions: "runs with many partitions",
        metadata_copies: "metadata logs copied",
        metadata_snapshots: "metadata logs shortened",
        digests: "digests compared",
        audited_partitions: "unread partitions compared with a full read",
        connection_moves: "connections moved",
        read_from_followers: "bytes read from followers",
        reassignments: "reassignments",
        leadership_transfers: "leadership transfers",
        deletions: "deletions",
        recreated_topics: "topics created again",
        expired_records: "expired records",
        offsets_read: "offsets read back",
        ordered_answers: "responses after a pipelined change",
        assignments: "assignments",
        fenced_commits: "fenced commits",
        leaves: "leaves",
        deaths: "deaths",
    }
    other_profiles {
        committed_transactions: "committed transactions",
        aborted_transactions: "aborted transactions",
        fenced_producers: "fenced transactional producers",
        processed_records: "records processed in transactions",
        acknowledged_by_workers: "records of transactions that workers acknowledged",
        admissions: "admissions",
        returned_disks: "returned disks",
        automatic_moves: "automatic moves",
        generations: "generations made",
        copied_generations: "generations copied",
        resets_to_generations: "resets to generations",
        corrupt_generations: "corrupt generations",
        purging_generations: "generations with purges",
        abandoned_producers: "abandoned producers",
        abandoned_ids: "abandoned transactional ids",
        deleted_groups: "deleted groups",
        throttled_moves: "throttled moves",
        disks_full_of_garbage: "disks full of garbage",
        disks_full_of_copies: "disks full of quarantined copies",
        restored_topics: "restored topics",
        accepted_losses: "accepted losses",
        bucket_outages: "outages of the bucket",
        late_writes: "late writes to the bucket",
        bucket_reads: "bytes read from the bucket",
        restored_records: "records restored from the bucket",
        dropped_records: "records dropped from the bucket",
        undone_mistakes: "mistakes undone from the bucket",
        old_copies: "old copies of a bucket's owner",
        old_buckets: "old copies of the bucket",
        claims: "claims of the bucket",
        mirrored_records: "mirrored records",
        promotions: "promoted mirrors",
        rewinds: "topics that a mirror rewound",
        site_switches: "switches between mirrored sites",
        recreated_sources: "recreated sources of mirrors",
        truncated_sources: "truncated sources of mirrors",
        migrations: "migrations of applications",
        unclean_elections: "unclean elections",
        failed_racks: "failed racks",
        healed_nodes: "healed nodes",
        long_maintenances: "long maintenances",
        slow_failovers: "failovers on slow drives",
    }
}
