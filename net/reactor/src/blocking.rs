//! The few system calls that would stall a core (creating, renaming, removing, truncating files,
//! syncing directories), on helper threads for the whole process.
//!
//! Each kind of work has its own: the first records of a new leader wait for a file, and a vote for a small
//! one, while giving back the blocks of the former segment can take a tenth of a second. Votes also
//! share no thread and no lock with the index files that thousands of segments may write at once, and the
//! segments of the metadata log share no thread with them.
//!
//! Each call ends with a sync. One thread would need minutes for those of a failover on a slow drive, so
//! several run at once, and the filesystem commits their syncs together.

use highwater_base::mutants::mutant;
use std::ffi::CString;
use std::fs::{self, File, OpenOptions};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, RwLock};

use highwater_base::AlignedBuffer;
use highwater_base::SharedSlice;
use highwater_base::disk::{DiskCompletion, DiskError, DiskToken};
use highwater_base::limits::BLOCK_BYTES;

use crate::config::{DirectIo, ReactorConfig};
use crate::mailbox::Doorbell;
use crate::reserve::Reserve;

/// The threads for each kind of work that all logs may have at once.
const THREADS: usize = 8;

/// The directory with second copies of the vote and the superblock.
const SPARE_DIRECTORY: &str = "spare";

/// Whether a file holds state of the whole node, such as its vote. Its directory is never removed.
fn is_node_state(path: &Path, data_dir: &Path) -> bool {
    let directory = path.strip_prefix(data_dir).ok().and_then(Path::parent);
    directory.is_some_and(|it| it == Path::new("") || it == Path::new(SPARE_DIRECTORY))
}

/// What the helper does.
#[derive(Debug)]
pub(crate) enum Task {
    Create {
        path: PathBuf,
        size_bytes: u64,
        first: SharedSlice,
        is_essential: bool,
    },
    /// Renames are done by the same thread, so that the file has one of the two names meanwhile.
    Truncate {
        path: PathBuf,
        former: Option<PathBuf>,
        size_bytes: u64,
    },
    WriteWhole {
        path: PathBuf,
        bytes: Vec<u8>,
    },
    Rename {
        from: PathBuf,
        to: PathBuf,
    },
    Remove {
        path: PathBuf,
    },
}

/// A task, and the core that gets its completion.
pub(crate) struct Job {
    pub token: DiskToken,
    pub task: Task,
    pub reply: Arc<Doorbell>,
}

/// The threads; they end when the last of these is gone.
#[derive(Clone)]
pub(crate) struct Helpers {
    creating: Sender<Job>,
    essential: Sender<Job>,
    node_state: Sender<Job>,
    small_files: Lanes,
    tidying: Lanes,
    shared: Arc<Shared>,
}

/// Threads with a queue each. The jobs of one directory keep their order.
#[derive(Clone)]
struct Lanes(Vec<Sender<Job>>);

impl Lanes {
    fn of(&self, path: &Path) -> &Sender<Job> {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(path.parent());
        &self.0[hash as usize % self.0.len()]
    }
}

/// Where a core sends jobs.
#[derive(Clone)]
pub(crate) struct BlockingHandle {
    pub helpers: Helpers,
    pub doorbell: Arc<Doorbell>,
}

impl BlockingHandle {
    pub fn reserve(&self) -> &Reserve {
        &self.helpers.shared.reserve
    }

    pub fn submit(&self, token: DiskToken, task: Task) {
        let helper = match &task {
            Task::WriteWhole { path, .. } if is_node_state(path, &self.helpers.shared.data_dir) => {
                &self.helpers.node_state
            }
            Task::Create {
                is_essential: false,
                ..
            } => &self.helpers.creating,
            Task::Create { .. } => &self.helpers.essential,
            Task::WriteWhole { path, .. } => self.helpers.small_files.of(path),
            Task::Truncate { path, .. }
            | Task::Rename { from: path, .. }
            | Task::Remove { path } => self.helpers.tidying.of(path),
        };
        let job = Job {
            token,
            task,
            reply: Arc::clone(&self.doorbell),
        };
        helper
            .send(job)
            .expect("the helper thread lives as long as the cores");
    }
}

/// What the helper threads share.
struct Shared {
    /// Keeps a directory from going away while a file is being made in it.
    tree: RwLock<()>,
    reserve: Arc<Reserve>,
    data_dir: PathBuf,
    direct: DirectIo,
}

/// Starts the helper threads.
pub(crate) fn start(config: &ReactorConfig) -> io::Result<Helpers> {
    let reserve = Reserve::new(
        &config.data_dir,
        config.reserve_bytes_max,
        config.volume.clone(),
    );
    let shared = Arc::new(Shared {
        tree: RwLock::new(()),
        reserve: reserve.start(config.copy_on_write)?,
        data_dir: config.data_dir.clone(),
        direct: config.direct_io,
    });
    let start_pool = |threads| {
        let (sender, receiver) = channel();
        let jobs = Arc::new(Mutex::new(receiver));
        for _ in 0..threads {
            let (jobs, shared) = (Arc::clone(&jobs), Arc::clone(&shared));
            let thread = std::thread::Builder::new().name("disk-helper".to_string());
            thread.spawn(move || serve(&jobs, &shared))?;
        }
        io::Result::Ok(sender)
    };
    let start_lanes = || {
        (0..THREADS)
            .map(|_| start_pool(1))
            .collect::<io::Result<_>>()
            .map(Lanes)
    };
    Ok(Helpers {
        creating: start_pool(THREADS)?,
        essential: start_pool(1)?,
        node_state: start_pool(1)?,
        small_files: start_lanes()?,
        tidying: start_lanes()?,
        shared,
    })
}

fn serve(jobs: &Mutex<Receiver<Job>>, shared: &Shared) {
    let next = || jobs.lock().ok()?.recv().ok();
    while let Some(job) = next() {
        let result = match &job.task {
            Task::WriteWhole { path, .. } if is_node_state(path, &shared.data_dir) => {
                perform(&job.task, shared)
            }
            Task::Rename { from: path, .. } | Task::Remove { path } if path.is_dir() => {
                let _guard = shared.tree.write();
                perform(&job.task, shared)
                    .inspect(|()| remove_empty_parents(path, &shared.data_dir))
            }
            _ => {
                let _guard = shared.tree.read();
                perform(&job.task, shared)
            }
        };

        // The core may reuse a lent buffer as soon as it has the completion.
        drop(job.task);
        job.reply.push_completion(DiskCompletion {
            token: job.token,
            result: result.map(|()| 0).map_err(|error| disk_error(&error)),
        });
    }
}

/// The directories directly in the data directory stay. What a crash brings back goes at the next startup.
fn remove_empty_parents(path: &Path, data_dir: &Path) {
    let is_nested = |it: &&Path| {
        it.strip_prefix(data_dir)
            .is_ok_and(|it| it.components().count() > 1)
    };
    let _ = path
        .ancestors()
        .skip(1)
        .take_while(is_nested)
        .try_for_each(fs::remove_dir);
}

/// An I/O error in the terms of the Disk port.
pub(crate) fn disk_error(error: &io::Error) -> DiskError {
    match error.raw_os_error() {
        Some(errno) => DiskError::from_errno(errno),
        None if error.kind() == io::ErrorKind::NotFound => DiskError::NotFound,
        None => DiskError::Io(libc::EIO),
    }
}

fn perform(task: &Task, shared: &Shared) -> io::Result<()> {
    let reserve = &shared.reserve;
    match task {
        Task::Create {
            path,
            size_bytes,
            first,
            is_essential,
        } => {
            let create = || create(path, *size_bytes, first.bytes(), shared.direct);
            match is_essential {
                true => reserve.run_essential(*size_bytes, create),
                false => reserve.run_ordinary(create),
            }
        }
        Task::Truncate {
            path,
            former,
            size_bytes,
        } => {
            let path = match former {
                Some(former) if !path.exists() => former,
                _ => path,
            };
            truncate(path, *size_bytes, reserve)
        }
        Task::WriteWhole { path, bytes } => {
            // Only this thread creates such a directory, so one that exists is durable.
            let has_directory =
                is_node_state(path, &shared.data_dir) && path.parent().is_some_and(Path::is_dir);
            let write = if has_directory { replace } else { write_whole };
            reserve.run_essential(bytes.len() as u64, || write(path, bytes))
        }
        Task::Rename { from, to } => reserve.run_essential(0, || rename(from, to)),
        Task::Remove { path } => remove(path, reserve),
    }
}

/// Cuts a file, which consists of whole blocks afterwards: the rest of the last one is zeros.
pub(crate) fn truncate(path: &Path, size_bytes: u64, reserve: &Reserve) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    // A filesystem that copies on write needs a new block for those zeros.
    reserve.run_essential(0, || {
        file.set_len(size_bytes)?;
        if !size_bytes.is_multiple_of(BLOCK_BYTES as u64) {
            file.set_len(size_bytes.next_multiple_of(BLOCK_BYTES as u64))?;
        }
        Ok(())
    })?;
    file.sync_all()
}

/// Creates a file with its blocks reserved and its first bytes written, all of it durable. A name
/// that is taken is an error, and the file that has it stays as it is. Where the file has whole
/// blocks it is direct I/O: a page cached here would only be in the way later.
fn create(path: &Path, size_bytes: u64, first: &[u8], direct: DirectIo) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        create_directories(parent)?;
    }
    let blocks_bytes = first.len().next_multiple_of(BLOCK_BYTES);
    let flags = match direct {
        DirectIo::Direct if !first.is_empty() && blocks_bytes as u64 <= size_bytes => {
            libc::O_DIRECT
        }
        _ => 0,
    };
    let file = OpenOptions::new()
        .write(true)
        .create_new(!mutant("R11"))
        .create(true)
        .custom_flags(flags)
        .open(path)?;
    let reserved = allocate(&file, size_bytes).and_then(|()| {
        if flags == 0 {
            file.write_all_at(first, 0)?;
        } else {
            let block = AlignedBuffer::with_capacity(blocks_bytes);
            block.append(first);
            let len = block.zero_block_rest();
            block.set_filled(len);
            file.write_all_at(block.slice(0, len), 0)?;
        }
        if !mutant("R03") {
            file.sync_all()?;
        }
        sync_parent(path)
    });
    if reserved.is_err() {
        // A half-made file must neither take the room that is missing nor the name. It is ours: we
        // made it just now.
        let _ = fs::remove_file(path);
    }
    reserved
}

/// Reserves blocks and sets the size; a filesystem without fallocate gets the size alone.
pub(crate) fn allocate(file: &File, size_bytes: u64) -> io::Result<()> {
    if size_bytes == 0 {
        return Ok(());
    }
    // SAFETY: no memory is involved.
    let result = unsafe { libc::fallocate(file.as_raw_fd(), 0, 0, size_bytes as libc::off_t) };
    if result == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::EOPNOTSUPP) => file.set_len(size_bytes),
        _ => Err(error),
    }
}

/// Where the filesystem has data from `offset` on, `u64::MAX` when it has none; `offset` itself when it
/// cannot tell (lseek(2), SEEK_DATA).
pub(crate) fn next_written(file: &File, offset: u64) -> u64 {
    let (file, from) = (file.as_raw_fd(), offset as libc::off_t);
    // Clean pages of the cache count as data, and reading ahead leaves such pages of what was never
    // written. SAFETY: no memory is involved, and nobody else uses this open file's position.
    let found = unsafe {
        libc::posix_fadvise(file, from, 0, libc::POSIX_FADV_DONTNEED);
        libc::lseek(file, from, libc::SEEK_DATA)
    };
    match u64::try_from(found) {
        Ok(found) => found,
        Err(_) if io::Error::last_os_error().raw_os_error() == Some(libc::ENXIO) => u64::MAX,
        Err(_) => offset,
    }
}

/// Replaces a small file: written aside, synced, renamed over.
pub(crate) fn write_whole(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        create_directories(parent)?;
    }
    replace(path, bytes)
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut aside = path.as_os_str().to_owned();
    aside.push(".new");
    let aside = PathBuf::from(aside);
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .open(&aside)?;
    file.write_all_at(bytes, 0)?;
    file.sync_all()?;
    fs::rename(&aside, path)?;
    sync_parent(path)
}

/// Moves a file or a directory, durably. A name that is taken is an error, and what has it stays.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    if let Some(parent) = to.parent() {
        create_directories(parent)?;
    }
    move_to_free_name(from, to)?;
    if from.parent() != to.parent() {
        sync_parent(to)?;
    }
    sync_parent(from)
}

fn move_to_free_name(from: &Path, to: &Path) -> io::Result<()> {
    let name = |path: &Path| CString::new(path.as_os_str().as_bytes());
    let (old, new) = (name(from)?, name(to)?);
    let here = libc::AT_FDCWD;
    let flags = if mutant("R12") {
        0
    } else {
        libc::RENAME_NOREPLACE
    };
    let (old, new) = (old.as_ptr(), new.as_ptr());
    // SAFETY: both names end with a zero byte, and live to the end of this function. musl has no function
    // for this call.
    let result = unsafe { libc::syscall(libc::SYS_renameat2, here, old, here, new, flags) };
    if result == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        // The filesystem does not know the flag.
        Some(libc::EINVAL | libc::ENOSYS) => move_by_link(from, to),
        _ => Err(error),
    }
}

/// The same where the filesystem cannot do it in one step. A crash in between leaves a file with
/// both names, of which recovery takes one. Where there are no links either, and for directories,
/// the name is looked for before: nobody else makes files here.
fn move_by_link(from: &Path, to: &Path) -> io::Result<()> {
    if !fs::symlink_metadata(from)?.is_dir() {
        match fs::hard_link(from, to) {
            Ok(()) => return fs::remove_file(from),
            Err(error) if !has_no_links(&error) => return Err(error),
            Err(_) => {}
        }
    }
    match fs::symlink_metadata(to) {
        Ok(_) => Err(io::Error::from_raw_os_error(libc::EEXIST)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => fs::rename(from, to),
        Err(error) => Err(error),
    }
}

fn has_no_links(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EPERM | libc::EOPNOTSUPP | libc::ENOSYS)
    )
}

/// Removes a file or a tree; what is absent already is fine.
pub(crate) fn remove(path: &Path, reserve: &Reserve) -> io::Result<()> {
    // A filesystem that copies on write needs new blocks for the directory.
    let removed = reserve.run_essential(0, || match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    });
    match removed {
        Ok(()) => sync_parent(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates a directory and its parents, each durably entered in its own parent.
pub(crate) fn create_directories(path: &Path) -> io::Result<()> {
    /// Directories that may exist without being durable: one for each thread that is making it. The lock is
    /// never held during I/O, or thousands of new partitions would delay the files of all others.
    static MAKING: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
    let making = || MAKING.lock().expect("a panic ends the process");
    if path.as_os_str().is_empty() || path.is_dir() && !making().iter().any(|it| it == path) {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        create_directories(parent)?;
    }
    making().push(path.to_owned());
    let result = match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => sync_parent(path),
    };
    making().extract_if(.., |it| it == path).next();
    result
}

pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    if mutant("R02") {
        return Ok(());
    }
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    match OpenOptions::new()
        .read(true)
        .custom_flags(libc::O_DIRECTORY)
        .open(parent)
    {
        Ok(directory) => directory.sync_all(),
        // The directory went with what was in it.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests;
