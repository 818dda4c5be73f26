//! What happened in runs, by kind. A kind that never happens is tested by nobody: many seeds in which one
//! did not occur have failed.

macro_rules! counts {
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

pub(crate) use counts;

counts! {
    events: "events",
    kills: "kills",
    power_losses: "power losses",
    interrupted_starts: "interrupted starts",
    replayed_bytes: "bytes replayed",
    clean_stops: "clean stops",
    failed_writes: "failed writes",
    gave_up: "gave up",
    full_disks: "full disks",
    slow_disks: "slow disks",
    stalls: "stalls",
    clock_jumps: "clock jumps",
    disconnects: "disconnects",
    flipped_bits: "flipped bits",
    moves: "moves",
    deletions: "deletions",
    expired_records: "expired records",
    offsets_read: "offsets read back",
    ordered_answers: "answers behind a change",
    assignments: "assignments",
    fenced_commits: "fenced commits",
    leaves: "leaves",
    deaths: "deaths",
}
