//! The file `reserve` in the data directory holds disk space for what a full node still has to write: its
//! metadata, votes and small files. Without it the node could neither start nor delete anything.
//!
//! An essential operation that finds the disk full shortens the file and tries again. Every other file is
//! created only after the reserve is whole again, so records never use it up. Its content means nothing.
//!
//! On a filesystem that copies on write, a write into a file's own blocks needs new ones too. Such a write
//! cannot be taken back, so it is essential. The volume is then *overdrawn*: the store rejects records
//! until the reserve is whole again, which limits these writes to what it has already accepted.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};
use std::time::Duration;

use highwater_base::limits::BLOCK_BYTES;
use highwater_base::mutants::mutant;
use highwater_port::VolumeGauge;

use crate::extents;
use crate::volume::volume_space;

pub(crate) const NAME: &str = "reserve";
/// The reserve takes at most this fraction of the volume.
const VOLUME_SHARES: u64 = 20;
/// It grows in such steps, so that its length is what it holds when the disk fills up meanwhile.
const STEP_BYTES: u64 = 1 << 20;
/// What an operation gets beyond its own bytes, in each further attempt: room for directories and the
/// filesystem's own blocks. btrfs frees no part of a step, so the later attempts release whole ones.
const SLACKS_BYTES: [u64; 4] = [64 << 10, 256 << 10, STEP_BYTES, 2 * STEP_BYTES];
/// How often an overdrawn volume is tested for free space.
const REFILL_INTERVAL: Duration = Duration::from_secs(1);
/// The unit in which the kernel counts a file's blocks.
const SECTOR_BYTES: u64 = 512;

/// When a filesystem needs new blocks for a write into those that a file has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyOnWrite {
    /// It is not known to need any.
    Never,
    /// When the file shares them with a copy, as on XFS with reflink.
    SharedBlocks,
    Always,
}

impl CopyOnWrite {
    /// The size of a node's reserve on a large volume.
    #[must_use]
    pub fn reserve_bytes_max(self) -> u64 {
        match self {
            // Enough for a startup and for thousands of metadata changes on a full disk.
            CopyOnWrite::Never | CopyOnWrite::SharedBlocks => 32 << 20,
            // Also for the writes under way, and for the last block of each of many partitions.
            CopyOnWrite::Always => 256 << 20,
        }
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Reserve {
    directory: PathBuf,
    bytes_max: u64,
    /// Held exclusively while space is released, so that no other file takes it.
    is_whole: RwLock<bool>,
    /// Shows the store whether the volume is overdrawn.
    volume: VolumeGauge,
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT))
}

/// What the reserve of a data directory holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReserveSize {
    /// The size of a whole reserve on this volume.
    pub wanted_bytes: u64,
    /// The length of the file; 0 if there is none.
    pub len_bytes: u64,
    /// The part of that length that has blocks of its own.
    pub held_bytes: u64,
}

impl ReserveSize {
    pub(crate) fn read(directory: &Path, copy_on_write: CopyOnWrite) -> io::Result<ReserveSize> {
        let (len_bytes, held_bytes) = match File::open(directory.join(NAME)) {
            Ok(file) => (file.metadata()?.len(), held_bytes(&file)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (0, 0),
            Err(error) => return Err(error),
        };
        Ok(ReserveSize {
            wanted_bytes: wanted_bytes(directory, copy_on_write.reserve_bytes_max())?,
            len_bytes,
            held_bytes,
        })
    }
}

/// The size of a whole reserve in `directory`.
fn wanted_bytes(directory: &Path, bytes_max: u64) -> io::Result<u64> {
    let bytes = bytes_max.min(volume_space(directory)?.total_bytes / VOLUME_SHARES);
    Ok(bytes - bytes % BLOCK_BYTES as u64)
}

/// The bytes that emptying a file would free. A sparse copy has the length without the blocks, and a
/// snapshot keeps those that it shares.
fn held_bytes(file: &File) -> io::Result<u64> {
    let found = file.metadata()?;
    let allocated = found.len().min(found.blocks() * SECTOR_BYTES);
    Ok(allocated.saturating_sub(extents::shared_bytes(file)))
}

impl Reserve {
    /// With `bytes_max` 0 it uses an existing reserve, and never makes one.
    pub fn new(directory: &Path, bytes_max: u64, volume: VolumeGauge) -> Reserve {
        Reserve {
            directory: directory.to_owned(),
            bytes_max,
            is_whole: RwLock::new(bytes_max == 0),
            volume,
        }
    }

    /// Fills the reserve, and starts the thread that does so again whenever the volume is overdrawn.
    pub fn start(self, copy_on_write: CopyOnWrite) -> io::Result<Arc<Reserve>> {
        // If each run accepted records until its first write failed, restarts would use up the reserve.
        if self.refill().is_err() && copy_on_write == CopyOnWrite::Always && !mutant("R32") {
            self.overdraw();
        }

        let reserve = Arc::new(self);
        let watched = Arc::downgrade(&reserve);
        let keep_whole = move || {
            while let Some(reserve) = watched.upgrade() {
                if reserve.volume.overdrawn_since_ms().is_some() {
                    // On a full disk the next round tries again.
                    let _ = reserve.refill();
                }
                drop(reserve);
                std::thread::sleep(REFILL_INTERVAL);
            }
        };
        if copy_on_write != CopyOnWrite::Never {
            let thread = std::thread::Builder::new().name("disk-reserve".to_string());
            thread.spawn(keep_whole)?;
        }
        Ok(reserve)
    }

    fn overdraw(&self) {
        if self.volume.overdrawn_since_ms().is_none() {
            self.volume
                .set_overdrawn_since_ms(Some(crate::now().wall_ms));
            tracing::warn!(
                "the disk is full and its filesystem copies on write, so all partitions reject records; \
                 enlarge the volume, or delete topics or snapshots"
            );
        }
    }

    /// Repeats a write of `bytes` for which the filesystem has found no new blocks.
    pub fn run_overwrite(&self, bytes: u64, write: impl Fn() -> io::Result<()>) -> io::Result<()> {
        let mut is_whole = self.lock();
        self.overdraw();
        // Another write may have released enough meanwhile.
        self.draw(&mut is_whole, bytes, write(), write)
    }

    /// Runs an operation that needs about `bytes` and can be repeated. It gets at most half of what is
    /// left.
    pub fn run_essential(
        &self,
        bytes: u64,
        operation: impl Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        match operation() {
            Err(error) if is_full(&error) => {
                self.draw(&mut self.lock(), bytes, Err(error), operation)
            }
            result => result,
        }
    }

    fn lock(&self) -> RwLockWriteGuard<'_, bool> {
        self.is_whole
            .write()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Releases space and repeats an operation, for as long as its result shows a full disk.
    fn draw(
        &self,
        is_whole: &mut bool,
        bytes: u64,
        mut result: io::Result<()>,
        operation: impl Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        for slack in SLACKS_BYTES {
            if result.as_ref().is_err_and(is_full) && self.release(bytes + slack).unwrap_or(false) {
                (*is_whole, result) = (self.bytes_max == 0, operation());
            }
        }
        result
    }

    /// Runs an operation that takes space, unless the reserve lacks some.
    pub fn run_ordinary(&self, operation: impl Fn() -> io::Result<()>) -> io::Result<()> {
        loop {
            let is_whole = self.is_whole.read().unwrap_or_else(PoisonError::into_inner);
            if *is_whole {
                return operation();
            }
            drop(is_whole);
            self.refill()?;
        }
    }

    /// Fails only if the disk is full. A filesystem that cannot allocate ahead has no reserve.
    pub fn refill(&self) -> io::Result<()> {
        let mut is_whole = self.lock();
        let grown = if *is_whole { Ok(()) } else { self.grow() };
        match grown {
            Err(error) if is_full(&error) => Err(error),
            Ok(()) | Err(_) => {
                *is_whole = true;
                self.volume.set_overdrawn_since_ms(None);
                Ok(())
            }
        }
    }

    fn open(&self, creates: bool) -> io::Result<File> {
        OpenOptions::new()
            .write(true)
            .create(creates)
            .open(self.directory.join(NAME))
    }

    fn grow(&self) -> io::Result<()> {
        let wanted = wanted_bytes(&self.directory, self.bytes_max)?;
        let file = self.open(true)?;

        // Shortening it would free less than it seems to.
        if held_bytes(&file)? < file.metadata()?.len() {
            file.set_len(0)?;
            file.sync_all()?;
        }

        for from in (file.metadata()?.len()..wanted).step_by(STEP_BYTES as usize) {
            let len = STEP_BYTES.min(wanted - from);
            // SAFETY: no memory is involved.
            if unsafe {
                libc::fallocate(file.as_raw_fd(), 0, from as libc::off_t, len as libc::off_t)
            } != 0
            {
                return Err(io::Error::last_os_error());
            }
        }
        Ok(())
    }

    fn release(&self, bytes: u64) -> io::Result<bool> {
        let file = self.open(false)?;
        let len = file.metadata()?.len();
        if bytes > len / 2 {
            return Ok(false);
        }
        // To zero the rest of a block, btrfs would need a new one.
        let kept = len - bytes;
        file.set_len(kept - kept % BLOCK_BYTES as u64)?;
        // ext4 reuses the blocks only after its journal has committed.
        file.sync_all().map(|()| true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparse_reserve_gets_its_blocks() {
        const BYTES: u64 = 4 << 20;
        let directory =
            std::env::temp_dir().join(format!("highwater-sparse-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let file = File::create(directory.join(NAME)).unwrap();
        file.set_len(BYTES).unwrap();
        let size = || ReserveSize::read(&directory, CopyOnWrite::Never).unwrap();
        assert_eq!((size().len_bytes, size().held_bytes), (BYTES, 0));

        Reserve::new(&directory, BYTES, VolumeGauge::default())
            .refill()
            .unwrap();
        assert!(file.metadata().unwrap().blocks() * SECTOR_BYTES >= BYTES);
        assert_eq!(size().held_bytes, BYTES);
        std::fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn an_overwrite_gets_a_whole_step_and_overdraws_the_volume_until_the_refill() {
        const BYTES: u64 = 8 << 20;
        let directory =
            std::env::temp_dir().join(format!("highwater-overdrawn-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let volume = VolumeGauge::default();
        let reserve = Reserve::new(&directory, BYTES, volume.clone());
        reserve.refill().unwrap();

        let len = || std::fs::metadata(directory.join(NAME)).unwrap().len();
        let write_as_on_btrfs = || {
            if len().next_multiple_of(STEP_BYTES) < BYTES {
                Ok(())
            } else {
                Err(io::Error::from_raw_os_error(libc::ENOSPC))
            }
        };
        reserve.run_overwrite(4096, write_as_on_btrfs).unwrap();
        assert!(volume.overdrawn_since_ms().is_some());

        reserve.refill().unwrap();
        assert_eq!((volume.overdrawn_since_ms(), len()), (None, BYTES));
        std::fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn essential_operations_draw_on_the_reserve_and_others_refill_it_first() {
        let directory =
            std::env::temp_dir().join(format!("highwater-reserve-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let reserve = Reserve::new(&directory, 4 << 20, VolumeGauge::default());
        let len = || std::fs::metadata(directory.join(NAME)).unwrap().len();
        let needing = |bytes: u64| {
            move || match len() + bytes <= 4 << 20 {
                true => Ok(()),
                false => Err(io::Error::from_raw_os_error(libc::ENOSPC)),
            }
        };
        reserve.refill().unwrap();
        assert!(reserve.run_ordinary(needing(1)).is_err());
        assert!(
            reserve.run_essential(3 << 20, needing(3 << 20)).is_err(),
            "more than half"
        );
        assert!(reserve.run_essential(1 << 20, needing(1 << 20)).is_ok());
        assert!(reserve.run_ordinary(needing(1)).is_err());
        assert_eq!(len(), 4 << 20);
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
