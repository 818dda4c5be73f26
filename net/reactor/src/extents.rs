//! Which blocks of a file have been written. `SEEK_HOLE` cannot tell: it counts cached pages as data.

use std::fs::File;
use std::os::fd::AsRawFd;

const FS_IOC_FIEMAP: u32 = 0xC020_660B;
/// `FIEMAP_EXTENT_LAST` and `FIEMAP_EXTENT_MERGED`. With any other flag, a write may change metadata.
const HARMLESS_FLAGS: u32 = 0x1 | 0x1000;
/// `FIEMAP_EXTENT_SHARED`.
const SHARED_FLAG: u32 = 0x2000;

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

/// The bytes of a file in blocks that a copy or a snapshot has too; 0 if the filesystem has no map of them.
pub(crate) fn shared_bytes(file: &File) -> u64 {
    let next = |extent: &Extent| first_extent_from(file, extent.logical + extent.length.max(1));
    let extents = std::iter::successors(first_extent_from(file, 0), next);
    let shared = extents.filter(|extent| extent.flags & SHARED_FLAG != 0);
    shared.map(|extent| extent.length).sum()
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
