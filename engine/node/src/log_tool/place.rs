//! What a path given on the command line is: a data directory, something in one, or a copy of
//! something. While a node uses the data directory, nothing in it is looked at.

use std::path::{Path, PathBuf};

use highwater_reactor::{DirLock, LockError, OsBootDisk, lock_for_inspection};
use highwater_store::inspect::PartitionPlace;
use highwater_store::journal::DIRECTORY as JOURNAL_DIRECTORY;

use super::LogToolError;

/// Where to look, and at what.
#[derive(Debug)]
pub(super) struct Target {
    pub disk: OsBootDisk,
    /// The given path, relative to the root; empty for all.
    pub prefix: String,
    /// Set when the path lies outside a data directory: then it is one partition's directory.
    pub lone_partition: Option<PartitionPlace>,
    /// Keeps nodes away while it lives.
    _lock: Option<DirLock>,
}

impl Target {
    /// Whether a path below the root lies in the given one.
    pub fn includes(&self, path: &str) -> bool {
        let rest = path.strip_prefix(&self.prefix);
        self.prefix.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Whether the given path lies below a directory, or holds all of it.
    pub fn reaches_into(&self, directory: &str) -> bool {
        let rest = self.prefix.strip_prefix(directory);
        self.includes(directory) || rest.is_some_and(|rest| rest.starts_with('/'))
    }

    pub fn find(path: &Path) -> Result<Target, LogToolError> {
        let full = path.canonicalize().map_err(|error| {
            let path = path.display();
            LogToolError::Usage(format!(
                "{path}: {error}; name a data directory or a file in one"
            ))
        })?;
        // The journal may be behind a link that leaves the data directory.
        let is_inside = |path: &Path| path.ancestors().any(is_data_directory);
        let as_given = std::path::absolute(path).ok().filter(|given| {
            let mut journals = given
                .ancestors()
                .take(2)
                .filter(|it| it.ends_with(JOURNAL_DIRECTORY));
            !is_inside(&full) && journals.any(is_inside)
        });
        let full = as_given.unwrap_or(full);

        if let Some(root) = full.ancestors().find(|it| is_data_directory(it)) {
            let lock = lock(root)?;
            return Ok(Target {
                disk: OsBootDisk::new(root, false),
                prefix: relative(root, &full),
                lone_partition: None,
                _lock: lock,
            });
        }
        Target::alone(&full)
    }

    fn alone(full: &Path) -> Result<Target, LogToolError> {
        let nowhere = || not_ours(full);
        let directory = match full.is_dir() {
            true => full,
            false => full.parent().ok_or_else(nowhere)?,
        };
        let root = directory.parent().ok_or_else(nowhere)?;
        if full.is_dir() && !holds_files_of_a_log(full) {
            return Err(nowhere());
        }
        Ok(Target {
            disk: OsBootDisk::new(root, false),
            prefix: relative(root, full),
            lone_partition: Some(PartitionPlace {
                directory: relative(root, directory),
                topic: String::new(),
                key: None,
            }),
            _lock: None,
        })
    }
}

/// The error for a path at which nothing of a node is. Nothing found is not "no damage": a volume that is
/// not mounted must not pass a nightly check.
pub(super) fn not_ours(path: &Path) -> LogToolError {
    LogToolError::Usage(format!(
        "{} is not a data directory (it has no superblock) and holds no segments; name the \
         data_dir of a node, and check that its volume is mounted",
        path.display()
    ))
}

fn holds_files_of_a_log(directory: &Path) -> bool {
    let is_one = |path: PathBuf| {
        let extension = path.extension().and_then(|extension| extension.to_str());
        matches!(extension, Some("log" | "index" | "producers"))
    };
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).any(is_one)
}

/// Whether a node has lived here, whatever is left of it.
pub(super) fn is_data_directory(path: &Path) -> bool {
    let has = |name: &&str| path.join(name).is_dir();
    let directories = ["marks", "topics", "checkpoint", "scrub"];
    let found = directories.iter().filter(|name| has(name)).count();
    path.join("superblock").is_file() || found > 1 || (found > 0 && path.join("lock").is_file())
}

fn relative(root: &Path, path: &Path) -> String {
    let rest = path.strip_prefix(root).map(PathBuf::from);
    rest.unwrap_or_default().to_string_lossy().into_owned()
}

fn lock(root: &Path) -> Result<Option<DirLock>, LogToolError> {
    lock_for_inspection(root).map_err(|error| {
        LogToolError::Usage(match error {
            LockError::InUse(path) => format!(
                "{} is in use by a running node; stop it first (SIGTERM), or look at a copy or a \
                 snapshot of the directory",
                path.display()
            ),
            LockError::Unusable { path, error } => format!(
                "{}: the lock file cannot be opened: {error}; run as the user of the node",
                path.display()
            ),
        })
    })
}
