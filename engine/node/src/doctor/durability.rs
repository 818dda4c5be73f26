//! Whether syncs reach the drives, and whether the reserve would help on a full disk.

use highwater_reactor::{DiskProbe, Flushes, ReserveSize};

use super::{Check, advice, ok, problem};

pub(super) fn check_flushes(probe: &DiskProbe) -> Check {
    let found = probe.flushes.to_string();
    match probe.flushes {
        Flushes::Counted(_) | Flushes::Needless => ok("flushes", found),
        Flushes::Unknown(_) => advice(
            "flushes",
            found,
            "a power loss may cost acknowledged records if syncs do not reach the drives; check each layer \
             below the directory, or use ext4 or XFS on a block device",
        ),
        Flushes::Missing(_) => problem(
            "flushes",
            found,
            "change it as described; `serve` rejects the directory unless allow_no_barrier is set",
        ),
    }
}

pub(super) fn check_reserve(reserve: &Result<ReserveSize, String>) -> Check {
    let size = match reserve {
        Ok(size) => size,
        Err(why) => {
            return advice(
                "reserve",
                format!("unknown: {why}"),
                "run doctor as the node's user",
            );
        }
    };

    let found = format!(
        "{} of {} MiB are allocated",
        size.held_bytes >> 20,
        size.wanted_bytes >> 20
    );
    if size.held_bytes >= size.wanted_bytes {
        ok("reserve", found)
    } else if size.held_bytes < size.len_bytes {
        advice(
            "reserve",
            format!("{found}: the file is sparse, or shares its blocks with a copy or a snapshot"),
            "on a full disk the node may not start or delete data; start it again while the disk has space",
        )
    } else {
        advice(
            "reserve",
            found,
            "the node creates no segment until it has filled its reserve; free space, or start the node",
        )
    }
}

#[cfg(test)]
mod tests {
    use highwater_reactor::WriteCache;

    use super::super::Verdict;
    use super::*;
    use crate::barrier;

    #[test]
    fn only_flushes_that_are_known_to_arrive_are_ok() {
        for (flushes, verdict, found) in [
            (Flushes::Counted(vec!["sda".into()]), Verdict::Ok, "sda"),
            (Flushes::Needless, Verdict::Ok, "no drive"),
            (
                Flushes::Unknown("tmpfs".into()),
                Verdict::Advice,
                "unknown: tmpfs",
            ),
            (
                Flushes::Missing("nobarrier".into()),
                Verdict::Problem,
                "nobarrier",
            ),
        ] {
            let check = check_flushes(&DiskProbe {
                flushes,
                ..barrier::tests::probe(WriteCache::WriteBack, Some(true))
            });
            assert_eq!(check.verdict, verdict, "{check:?}");
            assert!(check.found.contains(found), "{check:?}");
        }
    }

    #[test]
    fn only_a_reserve_with_all_its_blocks_is_ok() {
        let size = |len_mib: u64, held_mib: u64| {
            Ok(ReserveSize {
                wanted_bytes: 32 << 20,
                len_bytes: len_mib << 20,
                held_bytes: held_mib << 20,
            })
        };
        for (reserve, verdict, found) in [
            (size(32, 32), Verdict::Ok, "32 of 32 MiB"),
            (size(32, 0), Verdict::Advice, "sparse"),
            (size(20, 20), Verdict::Advice, "20 of 32 MiB"),
            (size(0, 0), Verdict::Advice, "0 of 32 MiB"),
            (Err("denied".to_owned()), Verdict::Advice, "unknown: denied"),
        ] {
            let check = check_reserve(&reserve);
            assert_eq!(check.verdict, verdict, "{check:?}");
            assert!(check.found.contains(found), "{check:?}");
        }
    }
}
