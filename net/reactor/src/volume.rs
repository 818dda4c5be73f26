//! How large the volume of a directory is and how much of it is free.
//!
//! A network filesystem may keep `statvfs` waiting, so cores never call it: a thread of its own
//! does at intervals and leaves the figures where they read them. The figures are as old as
//! [`REFRESH_INTERVAL`] at most while the filesystem answers.

use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use highwater_port::{VolumeGauge, VolumeSpace};

use crate::reserve;

/// How often the filesystem is looked at.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// A new node makes its reserve while it starts, and its first records should already count on it.
const FIRST_INTERVAL: Duration = Duration::from_millis(10);
/// The reserve holds no inodes, so it helps only while so many are free.
const FREE_INODES_MIN: u64 = 4096;

/// Looks at the filesystem once and starts the thread that goes on with it until nobody reads the
/// gauge.
///
/// # Errors
/// The directory's filesystem has no figures, or no thread can be started.
pub fn watch_volume(directory: &Path) -> io::Result<VolumeGauge> {
    let gauge = VolumeGauge::default();
    gauge.write(volume_space(directory)?);
    let (written, directory) = (gauge.clone(), directory.to_path_buf());
    std::thread::Builder::new()
        .name("volume-gauge".to_string())
        .spawn(move || {
            let mut interval = FIRST_INTERVAL;
            while written.is_read() {
                written.set_reserve_bytes(usable_reserve(&directory).unwrap_or(0));
                std::thread::sleep(interval);
                interval = REFRESH_INTERVAL.min(interval * 5 / 4);

                // A filesystem that fails to answer leaves the last figures.
                if let Ok(space) = volume_space(&directory) {
                    written.write(space);
                }
            }
        })?;
    Ok(gauge)
}

/// Reads the figures; may block.
pub(crate) fn volume_space(directory: &Path) -> io::Result<VolumeSpace> {
    let found = statvfs(directory)?;
    Ok(VolumeSpace {
        total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        usable_bytes: found.f_bavail.saturating_mul(found.f_frsize),
    })
}

/// The allocated bytes of the reserve, if new files could use them.
fn usable_reserve(directory: &Path) -> io::Result<u64> {
    let (found, file) = (
        statvfs(directory)?,
        directory.join(reserve::NAME).metadata()?,
    );
    // A filesystem without a fixed number of inodes reports none.
    let has_inodes = found.f_files == 0 || found.f_favail >= FREE_INODES_MIN;
    Ok(if has_inodes {
        file.len().min(file.blocks() * 512)
    } else {
        0
    })
}

fn statvfs(directory: &Path) -> io::Result<libc::statvfs> {
    let path = CString::new(directory.as_os_str().as_bytes())?;
    let mut found = std::mem::MaybeUninit::<libc::statvfs>::zeroed();
    // SAFETY: the path ends with a zero byte and `found` has room for the answer.
    let result = unsafe { libc::statvfs(path.as_ptr(), found.as_mut_ptr()) };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: zeroed bytes are a valid value of this plain structure, and the call filled it.
    Ok(unsafe { found.assume_init() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_has_a_size_and_a_missing_directory_none() {
        let gauge = watch_volume(&std::env::temp_dir()).expect("it exists");
        let space = gauge.read().expect("known at once");
        assert!(space.total_bytes > 0 && space.usable_bytes <= space.total_bytes);
        assert!(watch_volume(Path::new("/no/such/directory")).is_err());
        assert_eq!(VolumeGauge::default().read(), None);
    }
}
