//! Reads, writes and syncs of open files: in the ring, or under epoll on helper threads of the core
//! ([`FileThreads`]). Both make the same system calls on the same descriptors, so durability is the same.

use std::io;
use std::os::fd::AsRawFd;

use monoio::buf::{IoBuf, IoBufMut};
use monoio::fs::File;

use crate::driver::is_epoll;
use crate::file_threads::{Call, FileThreads};
use crate::readiness::suspending;

/// Writes some of a buffer; returns how many bytes.
pub(crate) async fn write_at(file: &File, buffer: impl IoBuf, position: u64) -> io::Result<usize> {
    if !is_epoll() {
        return file.write_at(buffer, position).await.0;
    }
    let call = Call::Write(buffer.read_ptr(), buffer.bytes_init(), position);
    // SAFETY: the buffer and the file outlive the call's future, which no caller leaks.
    unsafe { FileThreads::run(file.as_raw_fd(), call) }.await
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
    let call = Call::Read(buffer.write_ptr(), buffer.bytes_total(), position);
    // SAFETY: as for a write; nobody else uses the buffer meanwhile.
    let result = unsafe { FileThreads::run(file.as_raw_fd(), call) }.await;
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

/// fdatasync(2).
pub(crate) async fn sync_data(file: &File) -> io::Result<()> {
    if !is_epoll() {
        return file.sync_data().await;
    }
    // SAFETY: the file outlives the call's future.
    let synced = unsafe { FileThreads::run(file.as_raw_fd(), Call::SyncData) };
    synced.await.map(drop)
}
