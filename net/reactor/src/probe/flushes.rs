//! Tests whether a sync reaches the drives, by the kernel's count of the flushes that they have completed.
//!
//! A flush that a sync needs completes before the sync returns. So an unchanged count proves that
//! the sync sent none. A count that grows proves less, because other filesystems may use the same drive.

use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;

use super::device::{Device, WriteCache};
use super::directories::probe_file;

/// A filesystem without barriers passes only if others flush its drive during most of these.
const SYNCS: usize = 3;
/// The position of the completed flushes in a disk's file `stat`.
const FLUSHES_FIELD: usize = 15;

/// Whether the syncs in a directory flush the drives below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Flushes {
    /// Each of these drives has counted them. The other drives have no volatile cache.
    Counted(Vec<String>),
    /// None of the drives has a volatile cache.
    Needless,
    /// Why the test shows nothing.
    Unknown(String),
    /// Why they do not, and what to do about it.
    Missing(String),
}

impl Flushes {
    /// The cause and the remedy, if syncs are known not to reach the drives.
    #[must_use]
    pub fn why_missing(&self) -> Option<&str> {
        match self {
            Flushes::Missing(why) => Some(why),
            Flushes::Counted(_) | Flushes::Needless | Flushes::Unknown(_) => None,
        }
    }
}

impl fmt::Display for Flushes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Flushes::Counted(drives) => write!(out, "a sync flushes {}", drives.join(", ")),
            Flushes::Needless => out.write_str("no drive has a volatile cache"),
            Flushes::Unknown(why) => write!(out, "unknown: {why}"),
            Flushes::Missing(why) => out.write_str(why),
        }
    }
}

/// The drives at the bottom of `devices` that may have a cache.
fn cached_drives(devices: &[Device]) -> Vec<String> {
    let drives_of = |device: &Device| {
        if device.parts.is_empty() {
            vec![(device.name.clone(), device.write_cache)]
        } else {
            device.parts.clone()
        }
    };
    let drives = devices.iter().flat_map(drives_of);
    let cached = drives.filter(|(_, cache)| *cache != WriteCache::WriteThrough);
    cached.map(|(name, _)| name).collect()
}

/// The flushes that a drive has completed.
fn count(sys: &Path, drive: &str) -> io::Result<u64> {
    let uncounted = || io::Error::other(format!("the kernel counts no flushes of {drive}"));
    let node = fs::canonicalize(sys.join("class/block").join(drive)).map_err(|_| uncounted())?;
    // A partition has no count of its own. Neither has a device without a request queue, such as the head
    // of an NVMe namespace with several paths.
    let disk = node.ancestors().take(2).find(|it| it.join("mq").is_dir());
    let text = fs::read_to_string(disk.ok_or_else(uncounted)?.join("stat"))?;
    let field = text.split_whitespace().nth(FLUSHES_FIELD);
    field.and_then(|it| it.parse().ok()).ok_or_else(uncounted)
}

/// The drives that most of [`SYNCS`] calls of `sync` have not flushed.
fn unflushed(
    sys: &Path,
    drives: &[String],
    mut sync: impl FnMut() -> io::Result<()>,
) -> io::Result<Vec<String>> {
    let counts = || -> io::Result<Vec<u64>> { drives.iter().map(|it| count(sys, it)).collect() };
    let mut missed = vec![0; drives.len()];
    for _ in 0..SYNCS {
        let before = counts()?;
        sync()?;
        for ((missed, before), after) in missed.iter_mut().zip(before).zip(counts()?) {
            *missed += usize::from(before == after);
        }
    }

    let failed = drives
        .iter()
        .zip(missed)
        .filter(|(_, missed)| *missed > SYNCS / 2);
    Ok(failed.map(|(drive, _)| drive.clone()).collect())
}

fn judge(drives: Vec<String>, unflushed: io::Result<Vec<String>>, directory: &Path) -> Flushes {
    match unflushed {
        Err(error) => Flushes::Unknown(error.to_string()),
        Ok(unflushed) if unflushed.is_empty() || mutant("R22") => Flushes::Counted(drives),
        Ok(unflushed) if unflushed == drives => Flushes::Missing(format!(
            "a sync in {} does not flush the cache of {}; turn barriers on in the filesystem (for ext4 \
             also in its superblock, with `tune2fs -o ^nobarrier`) and in each layer below it",
            directory.display(),
            drives.join(", ")
        )),
        Ok(_) if mutant("R33") => Flushes::Counted(drives),
        Ok(unflushed) => Flushes::Unknown(format!(
            "a sync does not flush {}, which is right only for a drive without writes, such as a spare",
            unflushed.join(", ")
        )),
    }
}

/// Syncs a file in `directory`, which is on `devices`, and watches the drives below those.
pub(super) fn test(sys: &Path, devices: &[Device], directory: &Path) -> Flushes {
    let drives = cached_drives(devices);
    if drives.is_empty() {
        return Flushes::Needless;
    }

    let path = probe_file(directory);
    let unflushed = File::create(&path).and_then(|file| {
        unflushed(sys, &drives, || {
            file.write_all_at(&[0x5a; BLOCK_BYTES], 0)?;
            file.sync_data()
        })
    });
    let _ = fs::remove_file(&path);
    judge(drives, unflushed, directory)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::path::PathBuf;

    use super::*;

    /// A sysfs with the drive `sda`, its partition `sda1`, and `nvme0n1`, which has no request queue.
    fn sysfs(name: &str) -> PathBuf {
        let sys =
            std::env::temp_dir().join(format!("highwater-flushes-{name}-{}", std::process::id()));
        for directory in ["class/block", "sda/mq", "sda/sda1", "nvme0n1"] {
            fs::create_dir_all(sys.join(directory)).unwrap();
        }
        for (name, node) in [("sda", "sda"), ("sda1", "sda/sda1"), ("nvme0n1", "nvme0n1")] {
            symlink(sys.join(node), sys.join("class/block").join(name)).unwrap();
        }
        set_flushes(&sys, 0);
        fs::canonicalize(sys).unwrap()
    }

    fn set_flushes(sys: &Path, flushes: u64) {
        let text = format!("{} {flushes} 9\n", "  7".repeat(FLUSHES_FIELD));
        fs::write(sys.join("sda/stat"), text).unwrap();
    }

    fn device(name: &str, parts: &[(&str, WriteCache)]) -> Device {
        Device {
            name: name.to_owned(),
            write_cache: WriteCache::WriteBack,
            fua: Some(false),
            parts: parts
                .iter()
                .map(|(name, cache)| ((*name).to_owned(), *cache))
                .collect(),
            rotational: false,
            read_ahead_bytes: 0,
        }
    }

    #[test]
    fn only_drives_with_a_cache_and_a_count_are_tested() {
        use WriteCache::{WriteBack, WriteThrough};
        let sys = sysfs("drives");
        let of = |device| test(&sys, &[device], &sys);

        assert!(of(device("sda1", &[])).why_missing().is_some());
        let mixed = device("md0", &[("sda1", WriteBack), ("nvme0n1", WriteThrough)]);
        assert!(of(mixed).why_missing().is_some());
        assert_eq!(
            of(device("md0", &[("sda1", WriteThrough)])),
            Flushes::Needless
        );

        let unknown = Flushes::Unknown("the kernel counts no flushes of nvme0n1".to_owned());
        let cached = device("md0", &[("sda1", WriteBack), ("nvme0n1", WriteBack)]);
        assert_eq!(of(cached), unknown);
        assert_eq!(of(device("nvme0n1", &[])), unknown);
        fs::remove_dir_all(&sys).unwrap();
    }

    #[test]
    fn most_syncs_need_a_flush_of_their_own() {
        let sys = sysfs("syncs");
        for (counts, expected) in [([5, 5, 6], 0), ([9, 9, 9], 1)] {
            let mut counts = counts.into_iter();
            let sync = || {
                set_flushes(&sys, counts.next().unwrap());
                Ok(())
            };
            let found = unflushed(&sys, &["sda".to_owned()], sync).unwrap();
            assert_eq!(found.len(), expected);
        }
        fs::remove_dir_all(&sys).unwrap();
    }

    #[test]
    fn the_flushes_of_one_drive_say_nothing_of_another() {
        let drives = vec!["sda".to_owned(), "sdb".to_owned()];
        let of = |unflushed| judge(drives.clone(), unflushed, Path::new("/data"));

        assert_eq!(of(Ok(Vec::new())), Flushes::Counted(drives.clone()));
        let partly = of(Ok(vec!["sdb".to_owned()]));
        assert!(
            matches!(&partly, Flushes::Unknown(why) if why.contains("sdb")),
            "{partly}"
        );
        let full = of(Err(io::Error::from_raw_os_error(libc::ENOSPC)));
        assert!(matches!(full, Flushes::Unknown(_)), "{full}");
    }
}
