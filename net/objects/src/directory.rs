//! What a bucket in a directory needs beyond `object_store`.

use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use highwater_tiering::bucket::Operation;
use highwater_tiering::host::Requests;

use crate::failure::Failure;
use crate::locked;
use crate::uploads::Pace;

/// The temporary file of a write to a directory is abandoned when it has not changed for so long.
const ABANDONED_AFTER: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(crate) struct Directory {
    pub root: PathBuf,
    pub pace: Option<Pace>,
}

impl Directory {
    /// Counts a request, and checks that the directory is mounted.
    pub async fn prepare(
        &self,
        operation: &Operation,
        requests: &Mutex<Requests>,
    ) -> Result<(), Failure> {
        match operation {
            Operation::Get(_) => locked(requests).get += 1,
            Operation::Create(_) => locked(requests).put += 1,
            Operation::List(_) => locked(requests).list += 1,
            Operation::Delete => locked(requests).delete += 1,
            Operation::Tidy => {}
        }

        let checked = self.check_mount().await;
        locked(requests).failed += u64::from(checked.is_err());
        checked
    }

    /// A file is written in one go, so the whole wait comes first. The mount may have gone meanwhile.
    pub async fn await_turn(&self, bytes: usize) -> Result<(), Failure> {
        if let Some(pace) = &self.pace {
            tokio::time::sleep(pace.reserve(bytes)).await;
        }
        self.check_mount().await
    }

    async fn check_mount(&self) -> Result<(), Failure> {
        let root = self.root.clone();
        match tokio::task::spawn_blocking(move || root.is_dir()).await {
            Ok(true) => Ok(()),
            _ => Err(Failure::other(format!(
                "{} is no directory; create or mount it",
                self.root.display()
            ))),
        }
    }
}

/// Removes the files `NAME#N` that killed writers leave, and directories that are empty.
pub(crate) fn tidy(directory: &std::path::Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(directory)?.flatten() {
        let is_old =
            || Some(entry.metadata().ok()?.modified().ok()?.elapsed().ok()? > ABANDONED_AFTER);
        if entry.file_type()?.is_dir() {
            let _ = tidy(&entry.path());
        } else if entry.file_name().to_string_lossy().contains('#') && is_old() == Some(true) {
            std::fs::remove_file(entry.path())?;
        }
    }
    std::fs::remove_dir(directory)
}
