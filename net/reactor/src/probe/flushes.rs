//! Tests whether a sync reaches the drives, by the kernel's count of the flushes that they have completed.
//!
//! A flush that a sync needs completes before the sync returns. So an unchanged count proves that
//! the sync sent none. A count that grows proves less, because other filesystems may use the same drive.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;

use super::device::{Device, WriteCache};
use super::directories::probe_file;

/// A filesystem without barriers passes only if others flush its drive during most of these.
const SYNCS: usize = 3;
/// The position of the completed flushes in a disk's file `stat`.
const FLUSHES_FIELD: usize = 15;

/// The files with the statistics of all drives below `device` that have a cache. `None` if one of them
/// counts no flushes.
fn counters(sys: &Path, device: &Device) -> Option<Vec<PathBuf>> {
    let itself = [(device.name.clone(), device.write_cache)];
    let drives = if device.parts.is_empty() {
        &itself[..]
    } else {
        &device.parts
    };
    let cached = drives
        .iter()
        .filter(|(_, cache)| *cache != WriteCache::WriteThrough);
    cached
        .map(|(name, _)| {
            let node = fs::canonicalize(sys.join("class/block").join(name)).ok()?;
            // A partition has no count of its own. Neither has a device without a request queue, such
            // as the head of an NVMe namespace with several paths.
            let disk = node.ancestors().take(2).find(|it| it.join("mq").is_dir())?;
            Some(disk.join("stat"))
        })
        .collect()
}

fn count(counters: &[PathBuf]) -> io::Result<u64> {
    let read = |path: &PathBuf| {
        let text = fs::read_to_string(path)?;
        let field = text.split_whitespace().nth(FLUSHES_FIELD);
        field
            .and_then(|it| it.parse::<u64>().ok())
            .ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))
    };
    counters.iter().map(read).sum()
}

/// How many of [`SYNCS`] calls of `sync` have passed without a flush.
fn syncs_without_flush(
    counters: &[PathBuf],
    mut sync: impl FnMut() -> io::Result<()>,
) -> io::Result<usize> {
    let mut missed = 0;
    for _ in 0..SYNCS {
        let before = count(counters)?;
        sync()?;
        missed += usize::from(count(counters)? == before);
    }
    Ok(missed)
}

/// Why syncs in a directory do not flush its drives, if the test shows that. It shows nothing on a full
/// disk, and where no drive has a cache or a count.
pub(super) fn why_none_arrive(sys: &Path, device: &Device, directory: &Path) -> Option<String> {
    let counters = counters(sys, device).filter(|it| !it.is_empty() && !mutant("R22"))?;
    let path = probe_file(directory);
    let missed = File::create(&path).and_then(|file| {
        syncs_without_flush(&counters, || {
            file.write_all_at(&[0x5a; BLOCK_BYTES], 0)?;
            file.sync_data()
        })
    });
    let _ = fs::remove_file(&path);

    (missed.ok()? > SYNCS / 2).then(|| {
        format!(
            "a sync in {} does not flush the cache of {}; turn barriers on in the filesystem (for ext4 \
             also in its superblock, with `tune2fs -o ^nobarrier`) and in each layer below it",
            directory.display(),
            device.name
        )
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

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
        let is_rejected = |device| why_none_arrive(&sys, &device, &sys).is_some();

        assert!(is_rejected(device("sda1", &[])));
        assert!(is_rejected(device(
            "md0",
            &[("sda1", WriteBack), ("nvme0n1", WriteThrough)]
        )));
        assert!(!is_rejected(device("md0", &[("sda1", WriteThrough)])));
        assert!(!is_rejected(device(
            "md0",
            &[("sda1", WriteBack), ("nvme0n1", WriteBack)]
        )));
        assert!(!is_rejected(device("nvme0n1", &[])));
        fs::remove_dir_all(&sys).unwrap();
    }

    #[test]
    fn each_sync_needs_a_flush_of_its_own() {
        let sys = sysfs("syncs");
        let mut counts = [5, 5, 6].into_iter();
        let sync = || {
            set_flushes(&sys, counts.next().unwrap());
            Ok(())
        };
        assert_eq!(
            syncs_without_flush(&[sys.join("sda/stat")], sync).unwrap(),
            1
        );
        fs::remove_dir_all(&sys).unwrap();
    }
}
