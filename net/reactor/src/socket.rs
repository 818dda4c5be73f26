//! Sends to a socket without waiting for room.

use std::io;
use std::os::fd::RawFd;

use crate::file_io::checked;

/// What a socket has done with the bytes of one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sent {
    pub bytes: usize,
    /// It has not taken all of them.
    pub is_full: bool,
}

/// Returns how many bytes the socket has taken.
pub(crate) fn send(socket: RawFd, bytes: &[u8]) -> io::Result<usize> {
    let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    // SAFETY: the bytes live for the call, and the kernel only reads them.
    let sent = unsafe { libc::send(socket, bytes.as_ptr().cast(), bytes.len(), flags) };
    or_none_sent(checked(sent))
}

/// A socket without room has taken no bytes.
pub(crate) fn or_none_sent(sent: io::Result<usize>) -> io::Result<usize> {
    use io::ErrorKind::{Interrupted, WouldBlock};
    match sent {
        Err(error) if matches!(error.kind(), WouldBlock | Interrupted) => Ok(0),
        sent => sent,
    }
}
