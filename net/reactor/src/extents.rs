//! Which blocks of a file have been written. `SEEK_HOLE` cannot tell: it counts cached pages as data.

use std::fs::File;
use std::os::fd::AsRawFd;

const FS_IOC_FIEMAP: u32 = 0xC020_660B;
/// `FIEMAP_EXTENT_LAST` and `FIEMAP_EXTENT_MERGED`. With any other flag, a write may change metadata.
const HARMLESS_FLAGS: u32 = 0x1 | 0x1000;

/// `struct fiemap`, with room for one extent.
#[repr(C)]
#[derive(Default)]
struct Map {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
    extent: Extent,
}

/// `struct fiemap_extent`.
#[repr(C)]
#[derive(Default)]
struct Extent {
    logical: u64,
    physical: u64,
    length: u64,
    reserved_longs: [u64; 2],
    flags: u32,
    reserved: [u32; 3],
}

/// The bytes from the start of a synced file that lie in written blocks; 0 if the filesystem does not say.
pub(crate) fn written_bytes(file: &File) -> u64 {
    let mut end = 0;
    while let Some(extent) = first_extent_from(file, end)
        && (extent.logical..extent.logical + extent.length).contains(&end)
        && extent.flags & !HARMLESS_FLAGS == 0
    {
        end = extent.logical + extent.length;
    }
    end
}

fn first_extent_from(file: &File, start: u64) -> Option<Extent> {
    let mut map = Map {
        start,
        length: u64::MAX - start,
        extent_count: 1,
        ..Map::default()
    };
    // SAFETY: `map` has the kernel's layout, and room for as many extents as it announces.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), FS_IOC_FIEMAP as _, &raw mut map) };
    (result == 0 && map.mapped_extents == 1).then_some(map.extent)
}
