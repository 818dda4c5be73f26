//! A disk that can only be read, for code that wants a [`BootDisk`] and is to see other bytes than a
//! disk's.

use highwater_base::disk::{BootDisk, DirectoryEntry, DiskError};

/// EACCES.
pub(crate) const REFUSED: DiskError = DiskError::Denied(13);

/// The calls of [`BootDisk`] that change nothing.
pub(crate) trait View {
    fn read(&self, path: &str, offset: u64, into: &mut [u8]) -> Result<usize, DiskError>;

    fn list(&self, _path: &str) -> Result<Vec<DirectoryEntry>, DiskError> {
        Err(REFUSED)
    }

    fn next_written(&self, _path: &str, offset: u64) -> Result<u64, DiskError> {
        Ok(offset)
    }
}

/// Refuses all others.
pub(crate) struct ReadOnly<V>(pub V);

impl<V: View> BootDisk for ReadOnly<V> {
    fn read(&self, path: &str, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        self.0.read(path, offset, into)
    }

    fn list(&self, path: &str) -> Result<Vec<DirectoryEntry>, DiskError> {
        self.0.list(path)
    }

    fn next_written(&self, path: &str, offset: u64) -> Result<u64, DiskError> {
        self.0.next_written(path, offset)
    }

    fn write(&mut self, _path: &str, _offset: u64, _bytes: &[u8]) -> Result<(), DiskError> {
        Err(REFUSED)
    }

    fn create_zeroed(&mut self, _path: &str, _size_bytes: u64) -> Result<(), DiskError> {
        Err(REFUSED)
    }

    fn write_whole(&mut self, _path: &str, _bytes: &[u8]) -> Result<(), DiskError> {
        Err(REFUSED)
    }

    fn truncate(&mut self, _path: &str, _size_bytes: u64) -> Result<(), DiskError> {
        Err(REFUSED)
    }

    fn rename(&mut self, _from: &str, _to: &str) -> Result<(), DiskError> {
        Err(REFUSED)
    }

    fn remove(&mut self, _path: &str) -> Result<(), DiskError> {
        Err(REFUSED)
    }
}
