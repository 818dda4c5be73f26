//! Keeps other users of the host from reading a node's files, whatever the mode of the data directory.
//! That mode stays, because a mount point often belongs to another user.

use std::fs::{DirEntry, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::{geteuid, umask};

const GROUP_AND_OTHERS: u32 = 0o077;

/// Applies to everything that the process creates from now on.
pub(crate) fn restrict_new() {
    umask(Mode::from_raw_mode(GROUP_AND_OTHERS));
}

fn restrict(entry: &DirEntry) -> io::Result<()> {
    let metadata = entry.metadata()?;
    let is_ours = metadata.uid() == geteuid().as_raw() && !metadata.is_symlink();
    if is_ours && metadata.mode() & GROUP_AND_OTHERS != 0 {
        let private = Permissions::from_mode(metadata.mode() & !GROUP_AND_OTHERS);
        std::fs::set_permissions(entry.path(), private)?;
    }
    Ok(())
}

/// Covers files of an earlier release or from a backup. The top level is enough, because a private
/// directory hides everything below it. The caller has made sure that `data_dir` is a node's directory.
pub(crate) fn restrict_existing(data_dir: &Path) {
    let warn = |path: &Path, error: io::Error| {
        tracing::warn!(path = %path.display(), %error,
            "cannot make files private, so other users may read them; run `chmod go=` on the path");
    };
    match data_dir.read_dir().and_then(Result::<Vec<_>, _>::from_iter) {
        Ok(entries) => {
            for entry in entries {
                restrict(&entry).unwrap_or_else(|error| warn(&entry.path(), error));
            }
        }
        Err(error) => warn(data_dir, error),
    }
}
