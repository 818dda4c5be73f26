//! Where a node's journal is, and whether the node may use it.
//!
//! Everything opens the journal as `journal/` in the data directory. `journal_dir` makes that a symbolic
//! link, so the offline tools need no configuration. An operator's own link or mount works as well.

use std::error::Error;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use highwater_base::disk::BootDisk;
use highwater_meta::config::NodeConfig;
use highwater_reactor::{DiskProbe, OsBootDisk};
use highwater_store::journal::{self, DIRECTORY, Mismatch, Owner};
use highwater_store::{LedgerImage, Superblock};
use rustix::fs::{FlockOperation, flock};

use crate::boot::BootError;

/// The file with the path of the data directory, in a journal behind a link.
const DATA_DIR_NOTE: &str = "data-dir";

/// The journal's directory while a node uses it.
#[derive(Debug, Default)]
pub(crate) struct JournalDir {
    /// Set if it is on another device than the data directory.
    pub own_device: Option<DiskProbe>,
    /// A copy of the data directory has the same link, but another lock file.
    _lock: Option<File>,
}

impl JournalDir {
    /// Locks, examines and links the directory. `data` describes the data directory, which is locked.
    pub fn open(config: &NodeConfig, data: &DiskProbe) -> Result<JournalDir, BootError> {
        let (data_dir, wanted) = (&config.data_dir, &config.journal_dir);
        if !wanted.is_empty() {
            let moved = JournalDir::move_to(Path::new(wanted), data_dir, data);
            if let Some(journal) =
                moved.map_err(|error| BootError(format!("journal_dir = {wanted:?}: {error}")))?
            {
                return Ok(journal);
            }
        }

        let path = data_dir.join(DIRECTORY);
        if !path.is_symlink() && !path.exists() {
            return Ok(JournalDir::default());
        }
        JournalDir::examine(&path, data_dir, data).map_err(|error| {
            let link = path
                .read_link()
                .map(|it| format!(", a link to {}", it.display()));
            BootError(format!(
                "cannot use {}{}: {error}",
                path.display(),
                link.unwrap_or_default()
            ))
        })
    }

    /// Points `journal/` at `wanted`; `None` if it stays as it is. The files behind a former link remain.
    fn move_to(
        wanted: &Path,
        data_dir: &Path,
        data: &DiskProbe,
    ) -> Result<Option<JournalDir>, Box<dyn Error>> {
        let Some(target) = new_target(wanted, data_dir)? else {
            return Ok(None);
        };
        let path = data_dir.join(DIRECTORY);
        let journal = JournalDir::examine(&target, data_dir, data)?;

        if let Ok(former) = path.read_link() {
            tracing::warn!(from = %former.display(), to = %target.display(), "the journal moves");
            fs::remove_file(&path)?;
        } else if path.exists() {
            if is_needed(data_dir) {
                tracing::warn!(
                    "journal_dir takes effect after a clean stop; the former journal is in use"
                );
                return Ok(None);
            }
            fs::remove_dir_all(&path)?;
        }
        symlink(&target, &path)?;

        // The operator may have made the directory a moment ago, and a power loss must not take it away.
        rustix::fs::syncfs(File::open(&target)?)?;
        File::open(data_dir)?.sync_all()?;
        Ok(Some(journal))
    }

    fn examine(
        path: &Path,
        data_dir: &Path,
        data: &DiskProbe,
    ) -> Result<JournalDir, Box<dyn Error>> {
        let directory = File::open(path)
            .map_err(|error| format!("{error}; mount its device, or set journal_dir"))?;
        // Some network filesystems cannot lock a directory. The owner's file still protects it there.
        if flock(&directory, FlockOperation::NonBlockingLockExclusive)
            == Err(rustix::io::Errno::WOULDBLOCK)
        {
            return Err("another process is using it; give this node its own journal_dir".into());
        }

        let probe = highwater_reactor::probe_disk(path)?;
        require_direct_io(&probe, data)?;
        if !path.canonicalize()?.starts_with(data_dir.canonicalize()?) {
            reserve_for(data_dir, path)?;
        }

        // The node opens all of its files in the same way.
        let probe = DiskProbe {
            buffered: data.buffered.clone(),
            ..probe
        };
        let is_elsewhere = directory.metadata()?.dev() != data_dir.metadata()?.dev();
        Ok(JournalDir {
            own_device: is_elsewhere.then_some(probe),
            _lock: Some(directory),
        })
    }
}

/// Checks that `journal/` may point at `wanted`, and resolves that; `None` if it points there already.
pub(crate) fn new_target(
    wanted: &Path,
    data_dir: &Path,
) -> Result<Option<PathBuf>, Box<dyn Error>> {
    // The node does not create it, because its device may not be mounted.
    let target = wanted
        .canonicalize()
        .map_err(|error| format!("{error}; mount its device, or create the directory"))?;
    if data_dir
        .join(DIRECTORY)
        .canonicalize()
        .is_ok_and(|it| it == target)
    {
        return Ok(None);
    }

    if data_dir.exists() && target.starts_with(data_dir.canonicalize()?) {
        return Err("it is within data_dir; choose a directory outside".into());
    }
    require_journal_or_empty(&target)?;
    Ok(Some(target))
}

/// The journal needs direct I/O if the data directory has it.
pub(crate) fn require_direct_io(
    journal: &DiskProbe,
    data: &DiskProbe,
) -> Result<(), Box<dyn Error>> {
    if let (None, Some(found)) = (&data.buffered, &journal.buffered) {
        let why = &found.why;
        return Err(
            format!("it has no direct I/O: {why}; use a plain directory of ext4 or XFS").into(),
        );
    }
    Ok(())
}

/// The free space of a journal's device, and the space that its files hold.
pub(crate) fn usable_bytes(directory: &Path) -> std::io::Result<u64> {
    let volume = rustix::fs::statvfs(directory)?;
    let files = OsBootDisk::new(directory, false).list("");
    let held_bytes: u64 = files.iter().flatten().map(|it| it.size_bytes).sum();
    Ok(held_bytes + volume.f_bavail * volume.f_frsize)
}

/// A startup removes files that are named like those of a journal.
fn require_journal_or_empty(directory: &Path) -> Result<(), Box<dyn Error>> {
    let entries = OsBootDisk::new(directory, false).list("")?;
    let is_journal = entries
        .iter()
        .any(|it| it.name == DATA_DIR_NOTE || Owner::parse(&it.name).is_some());
    match entries.iter().find(|it| it.name != "lost+found") {
        Some(other) if !is_journal => {
            Err(format!("it holds {:?}; choose an empty directory", other.name).into())
        }
        Some(_) | None => Ok(()),
    }
}

/// A core that finds no space for its file works without a journal, and nothing else would show that.
pub(crate) fn warn_of_little_space(config: &NodeConfig, cores: usize) {
    let Ok(usable_bytes) = usable_bytes(&config.data_dir.join(DIRECTORY)) else {
        return;
    };
    let needed_bytes = config.journal_bytes.saturating_mul(cores as u64);
    if usable_bytes < needed_bytes {
        tracing::warn!(
            usable_bytes,
            needed_bytes,
            "the journal's device is too full, so small records \
            may be slower; free space there, or lower journal_bytes"
        );
    }
}

/// Notes which data directory links to `journal`, unless another one still does. The owner's file cannot
/// tell a data directory from its copy.
fn reserve_for(data_dir: &Path, journal: &Path) -> Result<(), Box<dyn Error>> {
    let (own, note) = (data_dir.canonicalize()?, journal.join(DATA_DIR_NOTE));
    let noted = fs::read(&note)
        .ok()
        .map(|bytes| PathBuf::from(OsString::from_vec(bytes)));
    let target = journal.canonicalize()?;
    let links_here = |other: &Path| {
        other
            .join(DIRECTORY)
            .canonicalize()
            .is_ok_and(|it| it == target)
    };

    match noted.and_then(|it| it.canonicalize().ok()) {
        Some(same) if same == own => Ok(()),
        Some(other) if links_here(&other) => Err(format!(
            "it belongs to the data directory {other:?}; give this node its own journal_dir, or remove \
             the link `journal` there if that directory is obsolete"
        )
        .into()),
        Some(_) | None => {
            Ok(OsBootDisk::new(journal, false).write_whole(DATA_DIR_NOTE, own.as_os_str().as_bytes())?)
        }
    }
}

/// Whether the journal of a data directory may hold records that no segment has.
pub(crate) fn is_needed(data_dir: &Path) -> bool {
    let disk = OsBootDisk::new(data_dir, false);
    match (Owner::read(&disk), Superblock::open(&disk)) {
        (Ok(owner), Ok(superblock)) => journal::is_needed(owner, &superblock),
        _ => data_dir.join(DIRECTORY).exists(),
    }
}

/// Rejects a journal that is missing or foreign, before the startup changes any log.
/// `accepted_loss` is the run whose journal may be missing.
pub(crate) fn check_owner(
    data_dir: &Path,
    accepted_loss: u64,
    boot: &OsBootDisk,
    superblock: &Superblock,
    ledgers: &LedgerImage,
) -> Result<(), BootError> {
    let Some(mismatch) =
        journal::find_mismatch(boot, superblock, ledgers).map_err(BootError::of)?
    else {
        return Ok(());
    };

    let remedy = match mismatch {
        Mismatch::Lost { run } if run == accepted_loss => {
            tracing::error!(
                run,
                "starting without the journal: records that only it held are lost"
            );
            return Ok(());
        }
        Mismatch::Lost { run } => format!(
            "It may hold the only copy of acknowledged records, so mount its device or put its files \
             back. If it is lost for good, start the node once with --set accept_lost_journal={run}"
        ),
        Mismatch::Foreign(_) | Mismatch::Newer { .. } => {
            "Give this node its own journal, or empty the \
            directory if no other data directory needs it"
                .to_owned()
        }
    };
    let path = data_dir.join(DIRECTORY);
    let path = path.canonicalize().unwrap_or(path);
    Err(BootError(format!(
        "cannot use the journal in {}: {mismatch}. {remedy}",
        path.display()
    )))
}

/// [`check_owner`] for an offline tool. An unreadable superblock or ledger is that tool's to report.
pub(crate) fn check_offline(data_dir: &Path) -> Result<(), BootError> {
    let disk = OsBootDisk::new(data_dir, false);
    if let Ok(superblock) = Superblock::open(&disk)
        && let Ok(ledgers) = LedgerImage::read_of(&disk, superblock.runs())
    {
        check_owner(data_dir, 0, &disk, &superblock, &ledgers)?;
    }
    Ok(())
}
