//! The file `reserve` in the data directory holds disk space for what a full node still has to write: its
//! metadata, votes and small files. Without it the node could neither start nor delete anything.
//!
//! An essential operation that finds the disk full shortens the file and tries again. Every other file is
//! created only after the reserve is whole again, so records never use it up. Its content means nothing.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock};

use crate::volume::volume_space;

pub(crate) const NAME: &str = "reserve";
/// The reserve takes at most this fraction of the volume.
const VOLUME_SHARES: u64 = 20;
/// It grows in such steps, so that its length is what it holds when the disk fills up meanwhile.
const STEP_BYTES: u64 = 1 << 20;
/// Room for directories and the filesystem's own blocks.
const SLACK_BYTES: u64 = 64 << 10;
/// The unit in which the kernel counts a file's blocks.
const SECTOR_BYTES: u64 = 512;

/// See the module.
#[derive(Debug)]
pub(crate) struct Reserve {
    directory: PathBuf,
    bytes_max: u64,
    /// Held exclusively while space is released, so that no other file takes it.
    is_whole: RwLock<bool>,
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT))
}

impl Reserve {
    /// With `bytes_max` 0 it uses an existing reserve, and never makes one.
    pub fn new(directory: &Path, bytes_max: u64) -> Reserve {
        Reserve {
            directory: directory.to_owned(),
            bytes_max,
            is_whole: RwLock::new(bytes_max == 0),
        }
    }

    /// Runs an operation that needs about `bytes` and can be repeated. It gets at most half of what is
    /// left.
    pub fn run_essential(
        &self,
        bytes: u64,
        operation: impl Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut result = operation();
        for slack in [SLACK_BYTES, 4 * SLACK_BYTES] {
            if !result.as_ref().is_err_and(is_full) {
                break;
            }
            let mut is_whole = self
                .is_whole
                .write()
                .unwrap_or_else(PoisonError::into_inner);
            if self.release(bytes + slack).unwrap_or(false) {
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
        let mut is_whole = self
            .is_whole
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        let grown = if *is_whole { Ok(()) } else { self.grow() };
        match grown {
            Err(error) if is_full(&error) => Err(error),
            Ok(()) | Err(_) => {
                *is_whole = true;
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
        let wanted = self
            .bytes_max
            .min(volume_space(&self.directory)?.total_bytes / VOLUME_SHARES);
        let file = self.open(true)?;

        // A sparse copy has the length without the blocks, so shortening it would free nothing.
        let found = file.metadata()?;
        if found.blocks() * SECTOR_BYTES < found.len() {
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
        file.set_len(len - bytes)?;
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

        Reserve::new(&directory, BYTES).refill().unwrap();
        assert!(file.metadata().unwrap().blocks() * SECTOR_BYTES >= BYTES);
        std::fs::remove_dir_all(&directory).unwrap();
    }

    #[test]
    fn essential_operations_draw_on_the_reserve_and_others_refill_it_first() {
        let directory =
            std::env::temp_dir().join(format!("highwater-reserve-{}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let reserve = Reserve::new(&directory, 4 << 20);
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
