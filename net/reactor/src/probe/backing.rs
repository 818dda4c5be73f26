//! What holds the files of a filesystem that has no device number of its own: the upper directory of an
//! overlay, and the devices of a btrfs.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use super::device::{self, Device};
use super::mount::{self, Mount};
use super::statx;
use crate::volume::volume_space;

const BTRFS_IOC_FS_INFO: u32 = 0x8400_941F;

/// `struct btrfs_ioctl_fs_info_args`.
#[repr(C)]
struct BtrfsInfo {
    max_id: u64,
    num_devices: u64,
    fsid: [u8; 16],
    rest: [u8; 992],
}

/// A directory, and the filesystem that stores its bytes.
#[derive(Debug)]
pub(super) struct Backing<'a> {
    pub mount: &'a Mount,
    /// On that filesystem.
    pub directory: PathBuf,
    /// Never empty.
    pub devices: Vec<Device>,
}

/// The mount and directory that receive the writes to `directory`, and their devices; or why those are
/// not known.
pub(super) fn find<'a>(
    sys: &Path,
    mounts: &'a [Mount],
    mount: &'a Mount,
    directory: &Path,
) -> Result<Backing<'a>, String> {
    let (mount, directory) = if mount.filesystem == "overlay" {
        upper_layer(mounts, mount, directory)
            .ok_or("the overlay's upper directory is out of sight")?
    } else {
        (mount, directory.to_owned())
    };

    let numbers = match (mount.filesystem.as_str(), mount.device) {
        ("btrfs", _) => btrfs_id(&directory)
            .and_then(|id| btrfs_devices(sys, id))
            .map_err(|error| format!("the devices of this btrfs cannot be listed: {error}"))?,
        (name, (0, _)) => return Err(format!("{name} names no block device")),
        (_, number) => vec![number],
    };
    Ok(Backing {
        mount,
        directory,
        devices: numbers
            .into_iter()
            .map(|it| device::examine(sys, it))
            .collect(),
    })
}

fn upper_layer<'a>(
    mounts: &'a [Mount],
    overlay: &Mount,
    directory: &Path,
) -> Option<(&'a Mount, PathBuf)> {
    let upper = overlay
        .path_option("upperdir=")
        .filter(|it| it.is_absolute())?;
    let upper = fs::canonicalize(upper).ok()?;

    // In a container the path is the host's, and may name something else here. An overlay reports the size
    // of its upper filesystem.
    let size_of = |path: &Path| volume_space(path).ok().map(|it| it.total_bytes);
    let facts = statx::of_path(&upper).ok()?;
    let mount = mount::find(mounts, facts.mount_id, facts.device, &upper)?;
    (size_of(&upper)? == size_of(directory)? && mount.filesystem != "overlay")
        .then_some((mount, upper))
}

fn btrfs_id(directory: &Path) -> io::Result<[u8; 16]> {
    let directory = File::open(directory)?;
    let mut info = BtrfsInfo {
        max_id: 0,
        num_devices: 0,
        fsid: [0; 16],
        rest: [0; 992],
    };
    // SAFETY: `info` has the kernel's layout, and as many bytes as the request's number has in it.
    if unsafe { libc::ioctl(directory.as_raw_fd(), BTRFS_IOC_FS_INFO as _, &raw mut info) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(info.fsid)
}

/// The major and minor number of each device, from `fs/btrfs/UUID/devices`.
fn btrfs_devices(sys: &Path, id: [u8; 16]) -> io::Result<Vec<(u32, u32)>> {
    let mut uuid = format!("{:032x}", u128::from_be_bytes(id));
    for at in [20, 16, 12, 8] {
        uuid.insert(at, '-');
    }

    let mut numbers = Vec::new();
    for entry in fs::read_dir(sys.join("fs/btrfs").join(uuid).join("devices"))? {
        let text = fs::read_to_string(entry?.path().join("dev"))?;
        numbers.push(mount::device_number(text.trim()).ok_or(io::ErrorKind::InvalidData)?);
    }
    if numbers.is_empty() {
        return Err(io::ErrorKind::NotFound.into());
    }
    numbers.sort_unstable();
    Ok(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scratch(name: &str) -> PathBuf {
        let path =
            std::env::temp_dir().join(format!("highwater-backing-{name}-{}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        fs::canonicalize(path).unwrap()
    }

    #[test]
    fn a_btrfs_is_on_all_devices_that_sysfs_lists() {
        let sys = scratch("btrfs");
        let id = std::array::from_fn(|at| at as u8);
        let devices = sys.join("fs/btrfs/00010203-0405-0607-0809-0a0b0c0d0e0f/devices");
        fs::create_dir_all(&devices).unwrap();
        assert!(
            btrfs_devices(&sys, id).is_err(),
            "no device is not a known set of them"
        );

        for (name, number) in [("sdb", "8:16\n"), ("sda1", "8:1\n")] {
            fs::create_dir(devices.join(name)).unwrap();
            fs::write(devices.join(name).join("dev"), number).unwrap();
        }
        assert_eq!(btrfs_devices(&sys, id).unwrap(), [(8, 1), (8, 16)]);
        fs::remove_dir_all(&sys).unwrap();
    }

    #[test]
    fn an_overlay_is_on_the_device_of_its_upper_directory_if_that_is_in_sight() {
        let upper = scratch("upper dir");
        let id = statx::of_path(&upper).unwrap().mount_id.unwrap();
        let device_below = |upper: &Path, directory: &Path| {
            let upper = upper.display().to_string().replace(' ', "\\040");
            let lines = format!(
                "{id} 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
                 0 1 0:60 / /merged rw - overlay none rw,lowerdir=/a,upperdir={upper},workdir=/b\n"
            );
            let mounts = mount::parse(lines.as_bytes());
            let found = find(Path::new("/no/sysfs"), &mounts, &mounts[1], directory);
            found.map(|backing| backing.devices[0].name.clone()).ok()
        };

        assert_eq!(device_below(&upper, &upper).as_deref(), Some("8:1"));
        assert_eq!(device_below(&upper.join("of the host"), &upper), None);
        assert_eq!(
            device_below(&upper, Path::new("/proc")),
            None,
            "it has another size"
        );
        fs::remove_dir_all(&upper).unwrap();
    }

    #[test]
    fn memory_has_no_known_device() {
        let mounts = mount::parse(b"1 0 0:30 / /d rw - tmpfs none rw\n");
        let found = find(Path::new("/sys"), &mounts, &mounts[0], Path::new("/d"));
        assert_eq!(found.unwrap_err(), "tmpfs names no block device");
    }
}
