//! The data directory through plain blocking calls, for recovery and offline tools.

use highwater_base::mutants::mutant;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use highwater_base::AlignedBuffer;
use highwater_base::disk::{BootDisk, DirectoryEntry, DiskError};
use highwater_base::limits::BLOCK_BYTES;
use highwater_port::VolumeGauge;

use crate::blocking::{self, disk_error};
use crate::extents;
use crate::reserve::Reserve;

/// Bytes written at a time.
const CHUNK_BYTES: usize = 1024 * 1024;

/// [`BootDisk`] over a directory.
#[derive(Debug)]
pub struct OsBootDisk {
    root: PathBuf,
    direct: bool,
    /// Everything that a startup writes is essential.
    reserve: Reserve,
}

impl OsBootDisk {
    /// Works below `root`; `direct` writes use O_DIRECT.
    #[must_use]
    pub fn new(root: &Path, direct: bool) -> OsBootDisk {
        OsBootDisk {
            root: root.to_path_buf(),
            direct,
            reserve: Reserve::new(root, 0, VolumeGauge::default()),
        }
    }

    fn open_for_write(&self, path: &Path, create: bool) -> io::Result<File> {
        let flags = if self.direct { libc::O_DIRECT } else { 0 };
        OpenOptions::new()
            .write(true)
            .create_new(create && !mutant("R11"))
            .create(create)
            .custom_flags(flags)
            .open(path)
    }

    fn write_blocks(file: &File, mut offset: u64, bytes: &[u8]) -> io::Result<()> {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            // Direct I/O wants aligned memory, which the caller's need not be.
            let block = AlignedBuffer::with_capacity(chunk.len());
            block.append(chunk);
            file.write_all_at(block.slice(0, chunk.len()), offset)?;
            offset += chunk.len() as u64;
        }
        Ok(())
    }
}

fn sort<T>(result: io::Result<T>) -> Result<T, DiskError> {
    result.map_err(|error| disk_error(&error))
}

/// What an entry is, or is a link to. `None` for a link to nothing, and for pipes, sockets and
/// devices: whoever opened one of those to read it would wait for a writer that never comes.
fn behind(entry: &fs::DirEntry) -> io::Result<Option<fs::Metadata>> {
    let metadata = match fs::metadata(entry.path()) {
        Err(_) if entry.file_type()?.is_symlink() => return Ok(None),
        other => other?,
    };
    Ok(Some(metadata).filter(|it| it.is_dir() || it.is_file()))
}

impl BootDisk for OsBootDisk {
    fn list(&self, path: &str) -> Result<Vec<DirectoryEntry>, DiskError> {
        let mut entries = Vec::new();
        for entry in sort(fs::read_dir(self.root.join(path)))? {
            let entry = sort(entry)?;
            let Some(metadata) = sort(behind(&entry))? else {
                continue;
            };
            entries.push(DirectoryEntry {
                name: entry.file_name().to_string_lossy().into_owned(),
                is_directory: metadata.is_dir(),
                size_bytes: if metadata.is_dir() { 0 } else { metadata.len() },
                modified_ms: metadata.mtime() * 1000 + metadata.mtime_nsec() / 1_000_000,
            });
        }
        entries.sort();
        Ok(entries)
    }

    fn read(&self, path: &str, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let file = sort(File::open(self.root.join(path)))?;
        let mut done = 0;
        while done < into.len() {
            match file.read_at(&mut into[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(disk_error(&error)),
            }
        }
        Ok(done)
    }

    fn next_written(&self, path: &str, offset: u64) -> Result<u64, DiskError> {
        let file = sort(File::open(self.root.join(path)))?;
        Ok(blocking::next_written(&file, offset))
    }

    fn prepare_overwrites(&mut self, path: &str) -> Result<u64, DiskError> {
        let path = self.root.join(path);
        let file = sort(self.open_for_write(&path, false))?;
        sort(blocking::allocate(&file, sort(file.metadata())?.len()))?;

        // The process that made the file may have been killed before it synced.
        sort(file.sync_all())?;
        sort(blocking::sync_parent(&path))?;
        Ok(extents::written_bytes(&file))
    }

    fn write(&mut self, path: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        assert!(
            offset.is_multiple_of(BLOCK_BYTES as u64) && bytes.len().is_multiple_of(BLOCK_BYTES),
            "boot writes are whole blocks"
        );
        let file = sort(self.open_for_write(&self.root.join(path), false))?;
        sort(self.reserve.run_essential(bytes.len() as u64, || {
            Self::write_blocks(&file, offset, bytes)
        }))?;
        if !mutant("R06") {
            sort(file.sync_data())?;
        }
        Ok(())
    }

    fn create_zeroed(&mut self, path: &str, size_bytes: u64) -> Result<(), DiskError> {
        let path = self.root.join(path);
        let fill = |file: File| -> io::Result<()> {
            let zeros = vec![0u8; CHUNK_BYTES.min(size_bytes as usize)];
            let mut offset = 0;
            while offset < size_bytes {
                let chunk = ((size_bytes - offset) as usize).min(CHUNK_BYTES);
                Self::write_blocks(&file, offset, &zeros[..chunk])?;
                offset += chunk as u64;
            }
            file.sync_all()?;
            blocking::sync_parent(&path)
        };
        sort(self.reserve.run_essential(size_bytes, || {
            path.parent().map_or(Ok(()), blocking::create_directories)?;
            // A partial file would keep the next attempt from its name.
            fill(self.open_for_write(&path, true)?).inspect_err(|_| drop(fs::remove_file(&path)))
        }))
    }

    fn write_whole(&mut self, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
        sort(self.reserve.run_essential(bytes.len() as u64, || {
            blocking::write_whole(&self.root.join(path), bytes)
        }))
    }

    fn truncate(&mut self, path: &str, size_bytes: u64) -> Result<(), DiskError> {
        sort(blocking::truncate(
            &self.root.join(path),
            size_bytes,
            &self.reserve,
        ))
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        sort(self.reserve.run_essential(0, || {
            blocking::rename(&self.root.join(from), &self.root.join(to))
        }))
    }

    fn remove(&mut self, path: &str) -> Result<(), DiskError> {
        sort(blocking::remove(&self.root.join(path), &self.reserve))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_space_is_told_from_what_was_written() {
        let root = std::env::temp_dir().join(format!("highwater-written-{}", std::process::id()));
        fs::create_dir_all(&root).unwrap();
        let mut disk = OsBootDisk::new(&root, false);
        let file = File::create(root.join("file")).unwrap();
        file.set_len(64 << 20).unwrap();
        disk.write("file", 32 << 20, &[1; BLOCK_BYTES]).unwrap();
        let written = disk.next_written("file", 0).unwrap();
        assert!(written <= 32 << 20, "what is there is found: {written}");
        assert_eq!(disk.next_written("file", 32 << 20), Ok(32 << 20));
        // A filesystem that cannot tell says that all may be written.
        let behind = disk.next_written("file", 48 << 20).unwrap();
        assert!([48 << 20, u64::MAX].contains(&behind), "{behind}");
        assert_eq!(disk.next_written("none", 0), Err(DiskError::NotFound));
        fs::remove_dir_all(&root).unwrap();
    }

    #[test]
    fn a_sparse_file_is_allocated_and_only_its_written_front_counts() {
        let root = std::env::temp_dir().join(format!("highwater-sparse-{}", std::process::id()));
        let mut disk = OsBootDisk::new(&root, false);
        disk.create_zeroed("file", 1 << 20).unwrap();
        disk.write("file", 7 << 20, &vec![1; 1 << 20]).unwrap();
        // Cached pages must not count as written.
        disk.read("file", 0, &mut vec![0; 8 << 20]).unwrap();

        let written = disk.prepare_overwrites("file").unwrap();
        let allocated = fs::metadata(root.join("file")).unwrap().blocks() * 512;
        fs::remove_dir_all(&root).unwrap();
        // A filesystem that cannot tell says 0.
        assert!([0, 1 << 20].contains(&written), "{written}");
        assert!(written == 0 || allocated >= 8 << 20, "{allocated}");
    }

    #[test]
    fn pipes_and_links_to_nothing_are_not_listed() {
        let root = std::env::temp_dir().join(format!("highwater-listed-{}", std::process::id()));
        fs::create_dir_all(root.join("directory")).unwrap();
        fs::write(root.join("file"), b"12345").unwrap();
        std::os::unix::fs::symlink("file", root.join("link")).unwrap();
        std::os::unix::fs::symlink("nowhere", root.join("dangling")).unwrap();
        let pipe = std::process::Command::new("mkfifo")
            .arg(root.join("pipe"))
            .status();
        assert!(pipe.unwrap().success());
        let listed = OsBootDisk::new(&root, false).list("").unwrap();
        fs::remove_dir_all(&root).unwrap();
        let found: Vec<_> = listed
            .iter()
            .map(|entry| (entry.name.as_str(), entry.is_directory, entry.size_bytes))
            .collect();
        let wanted = [
            ("directory", true, 0),
            ("file", false, 5),
            ("link", false, 5),
        ];
        assert_eq!(found, wanted);
    }
}
