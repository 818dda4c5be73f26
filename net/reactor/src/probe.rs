//! What the machine offers: io_uring, and what the filesystem and the device below a data directory
//! do with what they are given. Everything is reported as it was found, with the reason in words;
//! what follows from it is decided elsewhere. What cannot be found out counts as the worst.

mod backing;
mod device;
mod directories;
mod filesystem;
mod flushes;
mod mount;
mod statx;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use self::backing::Backing;
use crate::reserve::{CopyOnWrite, ReserveSize};

pub use device::{Device, WriteCache};
pub use directories::{DIRECT_IO_PROBE_PREFIX, Finding};
pub use flushes::Flushes;
pub use mount::Mount;
pub(crate) use statx::{of_file, why_buffered};

/// A data directory's filesystem and device.
#[derive(Clone, Debug)]
pub struct DiskProbe {
    /// The filesystem's type, `unknown` where that cannot be found out.
    pub filesystem: String,
    pub device: Device,
    /// A directory where a write with O_DIRECT is refused or goes through the page cache.
    pub buffered: Option<Finding>,
    /// Why a direct write into written blocks is not known to go where the old bytes were, on the
    /// device that a flush of any file here flushes.
    pub moves: Option<String>,
    pub copy_on_write: CopyOnWrite,
    pub flushes: Flushes,
    /// The directory's reserve, or why it cannot be examined.
    pub reserve: Result<ReserveSize, String>,
    /// Even a write into written blocks may make its thread wait for the filesystem's journal.
    pub logs_file_times: bool,
}

/// A directory that this user cannot use.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be written to: {error}", path.display())]
pub struct ProbeError {
    path: PathBuf,
    error: io::Error,
}

/// io_uring cannot be used, and what to do about it.
#[derive(Debug, thiserror::Error)]
#[error("io_uring is not available: {0}")]
pub struct IoUringUnavailable(String);

/// Checks that a ring with the flags we need can be made.
///
/// # Errors
/// None can be made; the error has the way to enable them.
pub fn check_io_uring() -> Result<(), IoUringUnavailable> {
    let mut builder =
        io_uring::IoUring::<io_uring::squeue::Entry, io_uring::cqueue::Entry>::builder();
    builder.setup_single_issuer().setup_coop_taskrun();
    let built = builder.build(crate::driver::RING_ENTRIES_MIN).map(drop);
    built.map_err(|error| IoUringUnavailable::of(&error))
}

impl IoUringUnavailable {
    /// Explains why the kernel has made no ring.
    pub(crate) fn of(error: &io::Error) -> IoUringUnavailable {
        let disabled = fs::read_to_string("/proc/sys/kernel/io_uring_disabled").unwrap_or_default();
        let advice = match (error.raw_os_error(), disabled.trim()) {
            (_, "1" | "2") => {
                "the kernel has it disabled; run `sysctl -w kernel.io_uring_disabled=0` and put it into \
             /etc/sysctl.d to keep it"
            }
            (Some(libc::EPERM | libc::EACCES), _) => {
                "a seccomp filter or container policy forbids it; allow io_uring_setup, io_uring_enter \
             and io_uring_register (docker: --security-opt seccomp=unconfined or a profile of your \
             own)"
            }
            (Some(libc::ENOSYS), _) => "this kernel is built without it; use Linux 6.1 or later",
            (Some(libc::EINVAL), _) => "this kernel is too old; use Linux 6.1 or later",
            (Some(libc::ENOMEM), _) => "raise the locked-memory limit (LimitMEMLOCK=infinity)",
            _ => "use Linux 6.1 or later with io_uring enabled",
        };
        IoUringUnavailable(format!("{error}; {advice}"))
    }
}

/// Looks at the filesystem and device below a directory.
///
/// # Errors
/// The directory does not exist, or this user may not write to it.
pub fn probe_disk(path: &Path) -> Result<DiskProbe, ProbeError> {
    let failed = |error| ProbeError {
        path: path.to_path_buf(),
        error,
    };
    let path = fs::canonicalize(path).map_err(failed)?;
    let top = statx::of_path(&path).map_err(failed)?;
    let kernel = filesystem::Kernel {
        proc: Path::new("/proc"),
        sys: Path::new("/sys"),
    };
    let mounts = fs::read(kernel.proc.join("self/mountinfo")).unwrap_or_default();
    let mounts = mount::parse(&mounts);
    let mount = mount::find(&mounts, top.mount_id, top.device, &path);
    let device = device::examine(kernel.sys, top.device);
    let findings = directories::examine(&path, &top);
    if let Some((path, error)) = findings.closed {
        return Err(ProbeError { path, error });
    }
    let elsewhere = |found: Finding| format!("{}: {}", found.directory.display(), found.why);

    let backing = match mount {
        Some(mount) => backing::find(kernel.sys, &mounts, mount, &path),
        None => Err("the table of mounts does not show which filesystem it is".to_owned()),
    };
    let copy_on_write = match &backing {
        Ok(backing) => filesystem::copy_on_write(Some(backing.mount), &backing.directory),
        Err(_) => filesystem::copy_on_write(mount, &path),
    };
    let flushes = match (
        filesystem::why_never_flushed(&kernel, mount, &device),
        backing,
    ) {
        (Some(why), _) => Flushes::Missing(why),
        (None, Ok(backing)) => flushes_of(&kernel, &backing, top.device, &path),
        (None, Err(why)) => Flushes::Unknown(why),
    };
    Ok(DiskProbe {
        filesystem: mount
            .map_or("unknown", |mount| &mount.filesystem)
            .to_string(),
        buffered: findings.buffered,
        moves: filesystem::why_moves(&kernel, mount, &device, &path)
            .or(findings.elsewhere.map(elsewhere)),
        copy_on_write,
        flushes,
        reserve: ReserveSize::read(&path, copy_on_write).map_err(|error| error.to_string()),
        logs_file_times: mount.is_none_or(|it| filesystem::logs_file_times(&kernel, it, &device)),
        device,
    })
}

/// Whether a sync in `directory`, whose files show the device number `number`, flushes the drives.
fn flushes_of(
    kernel: &filesystem::Kernel<'_>,
    backing: &Backing<'_>,
    number: (u32, u32),
    directory: &Path,
) -> Flushes {
    /// A startup probes several directories of one filesystem, and each test costs three syncs.
    static TESTED: Mutex<BTreeMap<(u32, u32), Flushes>> = Mutex::new(BTreeMap::new());

    let known_fault = backing.devices.iter().find_map(|device| {
        filesystem::why_never_flushed(kernel, Some(backing.mount), device)
            .or_else(|| device.why_flushes_are_dropped())
    });
    if let Some(why) = known_fault {
        return Flushes::Missing(why);
    }

    let mut tested = TESTED.lock().unwrap_or_else(PoisonError::into_inner);
    let test = || flushes::test(kernel.sys, &backing.devices, directory);
    tested.entry(number).or_insert_with(test).clone()
}

/// The mount that an existing directory is on. Unlike [`probe_disk`], it writes nothing.
#[must_use]
pub fn mount_of(path: &Path) -> Option<Mount> {
    let path = fs::canonicalize(path).ok()?;
    let top = statx::of_path(&path).ok()?;
    let mounts = mount::parse(&fs::read("/proc/self/mountinfo").ok()?);
    mount::find(&mounts, top.mount_id, top.device, &path).cloned()
}
