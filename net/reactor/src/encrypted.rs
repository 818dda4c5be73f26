//! Reads and sends under TLS.
//!
//! Nothing is encrypted in place, because pieces share their memory with the disk and with other readers.
//! The buffers belong to the core; a connection keeps only the ciphertext that its socket did not take.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::os::fd::RawFd;

use highwater_port::{CloseKind, CloseReason, SendPiece};
use highwater_tls::{ENCRYPTED_BYTES_MAX, PLAINTEXT_BYTES_MAX, Session};

use crate::connection::Connection;
use crate::stream::Stream;

/// A connection's buffer for ciphertext varies between these sizes with its traffic.
const READ_BYTES: (usize, usize) = (2048, 128 * 1024);
/// After so many small reads in a row, the buffers shrink.
const SMALL_READS_MAX: u8 = 16;
/// A piece of this size is encrypted without being gathered.
const DIRECT_BYTES_MIN: usize = 32 * 1024;

thread_local! {
    static PLAINTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; PLAINTEXT_BYTES_MAX]);
    static CIPHERTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; ENCRYPTED_BYTES_MAX]);
}

/// Returns how much the socket took without waiting.
fn send(fd: RawFd, bytes: &[u8]) -> io::Result<usize> {
    // SAFETY: the bytes live for the call, and the kernel only reads them.
    let sent = unsafe {
        libc::send(
            fd,
            bytes.as_ptr().cast(),
            bytes.len(),
            libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL,
        )
    };
    match usize::try_from(sent).map_err(|_| io::Error::last_os_error()) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted
            ) =>
        {
            Ok(0)
        }
        result => result,
    }
}

/// Sends ciphertext that is left over, and returns whether that was all.
pub(crate) fn send_output(fd: RawFd, session: &mut Session) -> io::Result<bool> {
    if !session.output.is_empty() {
        session.output = session.output[send(fd, &session.output)?..].to_vec();
    }
    Ok(session.output.is_empty())
}

fn send_plaintext(fd: RawFd, session: &mut Session, plaintext: &[u8]) -> io::Result<usize> {
    CIPHERTEXT.with_borrow_mut(|buffer| {
        let len = session
            .encrypt(plaintext, buffer)
            .map_err(io::Error::other)?;
        let sent = if session.output.is_empty() {
            send(fd, &buffer[..len])?
        } else {
            0
        };
        session.output.extend_from_slice(&buffer[sent..len]);
        Ok(plaintext.len())
    })
}

/// Encrypts memory pieces from the front of a queue, and returns how many of their bytes.
pub(crate) fn send_pieces(
    fd: RawFd,
    session: &mut Session,
    queue: &VecDeque<SendPiece>,
    mut skip: usize,
) -> io::Result<usize> {
    let mut parts = queue
        .iter()
        .map_while(SendPiece::bytes)
        .map(|it| &it[std::mem::take(&mut skip)..])
        .peekable();
    if let Some(first) = parts.next_if(|it| queue.len() == 1 || it.len() >= DIRECT_BYTES_MIN) {
        return send_plaintext(fd, session, &first[..first.len().min(PLAINTEXT_BYTES_MAX)]);
    }
    PLAINTEXT.with_borrow_mut(|buffer| {
        let mut len = 0;
        while len < buffer.len()
            && let Some(part) = parts.next()
        {
            let count = part.len().min(buffer.len() - len);
            buffer[len..len + count].copy_from_slice(&part[..count]);
            len += count;
        }
        send_plaintext(fd, session, &buffer[..len])
    })
}

/// Encrypts cached pages of a file, and returns how many bytes. `None` when the socket is full.
pub(crate) fn send_range(
    fd: RawFd,
    session: &mut Session,
    file: RawFd,
    at: u64,
    len: usize,
) -> io::Result<Option<usize>> {
    PLAINTEXT.with_borrow_mut(|buffer| {
        let mut done = 0;
        while done < len && send_output(fd, session)? {
            let (wanted, offset) = (buffer.len().min(len - done), at + done as u64);
            // SAFETY: the buffer has room for `wanted` bytes, and lives for the call.
            let read = unsafe {
                libc::pread(
                    file,
                    buffer.as_mut_ptr().cast(),
                    wanted,
                    offset as libc::off_t,
                )
            };
            match usize::try_from(read).map_err(|_| io::Error::last_os_error())? {
                0 => return Ok(Some(done)),
                count => done += send_plaintext(fd, session, &buffer[..count])?,
            }
        }
        Ok((done > 0).then_some(done))
    })
}

/// The reader's state under TLS.
#[derive(Default)]
pub(crate) struct Decryptor {
    ciphertext: Vec<u8>,
    /// Plaintext for which the receive buffer had no room, from `taken` on.
    overflow: Vec<u8>,
    taken: usize,
    /// Reads in a row that would have fitted the smallest buffer.
    small_reads: u8,
}

impl Decryptor {
    pub fn unread(&self) -> &[u8] {
        &self.overflow[self.taken..]
    }

    /// Writes plaintext into `room`, and returns how much; 0 at the end of the connection.
    pub async fn read<M>(
        &mut self,
        connection: &Connection<M>,
        stream: &mut Stream,
        mut room: &mut [u8],
    ) -> io::Result<usize> {
        let mut filled = room.write(self.unread())?;
        self.taken += filled;
        let is_closed = || {
            connection
                .tls
                .borrow()
                .as_ref()
                .is_some_and(|it| it.is_closed_by_peer)
        };
        while filled == 0 && !is_closed() {
            self.taken = 0;
            self.overflow.clear();
            self.ciphertext
                .resize(self.ciphertext.capacity().max(READ_BYTES.0), 0);
            let (result, whole) = stream
                .read(std::mem::take(&mut self.ciphertext).into_boxed_slice())
                .await;
            self.ciphertext = whole.into_vec();
            let count @ 1.. = result? else { break };
            let mut tls = connection.tls.borrow_mut();
            let session = tls
                .as_mut()
                .expect("only the reader takes the session away");
            let received = session.receive(&mut self.ciphertext[..count], &mut |plaintext| {
                let count = room.write(plaintext).unwrap_or(0);
                filled += count;
                self.overflow.extend_from_slice(&plaintext[count..]);
            });
            if let Err(why) = received {
                connection.close(CloseReason::of(CloseKind::Tls, why));
                return Ok(0);
            }
            self.small_reads = if count < READ_BYTES.0 {
                self.small_reads.saturating_add(1)
            } else {
                0
            };
            if count == self.ciphertext.len() && !connection.awaits_login() {
                self.ciphertext.resize((4 * count).min(READ_BYTES.1), 0);
            } else if self.small_reads == SMALL_READS_MAX {
                self.ciphertext = Vec::new();
                self.overflow.shrink_to_fit();
            }
        }
        Ok(filled)
    }
}
