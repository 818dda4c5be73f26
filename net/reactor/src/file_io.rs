//! Reads and overwrites of open files: in the ring, or under epoll on helper threads of the core
//! ([`FileThreads`]). Both make the same system calls on the same descriptors, so durability is the same.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;

use monoio::buf::{IoBuf, IoBufMut};
use monoio::fs::File;

use crate::driver::is_epoll;
use crate::file_threads::FileThreads;
use crate::readiness::suspending;

/// Writes some of a buffer; returns how many bytes.
pub(crate) async fn write_at(file: &File, buffer: impl IoBuf, position: u64) -> io::Result<usize> {
    if !is_epoll() {
        return file.write_at(buffer, position).await.0;
    }
    let (fd, at) = (file.as_raw_fd(), position as libc::off_t);
    // SAFETY: `IoBuf` promises these bytes. They and the file outlive the future, which no caller leaks.
    unsafe {
        let bytes = std::slice::from_raw_parts(buffer.read_ptr(), buffer.bytes_init());
        FileThreads::run(|| checked(libc::pwrite(fd, bytes.as_ptr().cast(), bytes.len(), at))).await
    }
}

/// The result of a system call that this thread has just made.
pub(crate) fn checked(result: isize) -> io::Result<usize> {
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}

/// Reads into a buffer; returns how many bytes, and the buffer.
pub(crate) async fn read_at<B: IoBufMut>(
    file: &File,
    mut buffer: B,
    position: u64,
) -> (io::Result<usize>, B) {
    if !is_epoll() {
        return file.read_at(buffer, position).await;
    }
    let (fd, at) = (file.as_raw_fd(), position as libc::off_t);
    let (start, len) = (
        buffer.write_ptr().cast::<MaybeUninit<u8>>(),
        buffer.bytes_total(),
    );
    // SAFETY: as for a write; nobody else uses the buffer meanwhile.
    let result = unsafe {
        let room = std::slice::from_raw_parts_mut(start, len);
        FileThreads::run(|| checked(libc::pread(fd, room.as_mut_ptr().cast(), len, at))).await
    };
    if let Ok(count) = result {
        // SAFETY: the kernel has written so many bytes.
        unsafe { buffer.set_init(count) };
    }
    (result, buffer)
}

/// [`read_at`] for a buffered file whose pages are probably in memory: those need no helper thread.
pub(crate) async fn read_cached_at<B: IoBufMut>(
    file: &File,
    mut buffer: B,
    position: u64,
) -> (io::Result<usize>, B) {
    if is_epoll() {
        let vector = libc::iovec {
            iov_base: buffer.write_ptr().cast(),
            iov_len: buffer.bytes_total(),
        };
        let (fd, at) = (file.as_raw_fd(), position as libc::off_t);
        // SAFETY: `IoBufMut` promises that the vector's bytes may be written.
        let read = unsafe { libc::preadv2(fd, &vector, 1, at, libc::RWF_NOWAIT) };
        if let Ok(count @ 1..) = usize::try_from(read) {
            // SAFETY: the kernel has written so many bytes.
            unsafe { buffer.set_init(count) };
            return suspending(async { (Ok(count), buffer) }).await;
        }
    }
    read_at(file, buffer, position).await
}

/// fdatasync(2), which a ring would pass to a thread too.
pub(crate) async fn sync_data(file: &File) -> io::Result<()> {
    let fd = file.as_raw_fd();
    // SAFETY: the file outlives the future, which no caller leaks.
    let synced = unsafe { FileThreads::run(|| checked(libc::fdatasync(fd) as isize)) };
    synced.await.map(drop)
}
