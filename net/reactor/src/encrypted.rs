//! Reads and sends under TLS.
//!
//! Nothing is encrypted in place, because pieces share their memory with the disk and with other readers.
//! The buffers belong to the core; a connection keeps only the ciphertext that its socket did not take.

use std::cell::{RefCell, RefMut};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::ops::Range;
use std::os::fd::RawFd;

use highwater_base::account::{Charge, Resource};
use highwater_base::limits::TLS_SHARES;
use highwater_port::{CloseKind, CloseReason, SendPiece};
use highwater_tls::{ENCRYPTED_BYTES_MAX, PLAINTEXT_BYTES_MAX, Session};

use crate::config::ReactorConfig;
use crate::connection::Connection;
use crate::socket::send;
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

/// Encrypts bytes until the socket is full, and returns how many.
pub(crate) fn send_bytes(fd: RawFd, session: &mut Session, bytes: &[u8]) -> io::Result<usize> {
    let mut done = 0;
    for part in bytes.chunks(PLAINTEXT_BYTES_MAX) {
        if !send_output(fd, session)? {
            break;
        }
        done += send_plaintext(fd, session, part)?;
    }
    Ok(done)
}

/// The reader's state under TLS.
pub(crate) struct Decryptor {
    ciphertext: Box<[u8]>,
    /// The part of it that is not decrypted yet.
    pending: Range<usize>,
    /// The rest of a record for which the receive buffer had no room, from `taken` on.
    overflow: Vec<u8>,
    taken: usize,
    /// Reads in a row that would have fitted the smallest buffer.
    small_reads: u8,
    /// For both buffers, beyond their smallest sizes.
    charge: Charge,
    /// The limit of all such charges on this core.
    bytes_max: usize,
}

impl Decryptor {
    pub fn new<M>(config: &ReactorConfig, connection: &Connection<M>) -> Box<Decryptor> {
        Box::new(Decryptor {
            ciphertext: Box::default(),
            pending: 0..0,
            overflow: Vec::new(),
            taken: 0,
            small_reads: 0,
            charge: connection.account().shared.charge(Resource::TlsBytes, 0),
            bytes_max: config.receive_bytes_max / TLS_SHARES,
        })
    }

    fn shrink(&mut self) {
        self.ciphertext = vec![0; READ_BYTES.0].into();
        self.overflow = Vec::new();
    }

    fn extra_bytes(&self) -> usize {
        self.ciphertext.len() - READ_BYTES.0 + self.overflow.capacity()
    }

    /// Charges the buffers. A party without room keeps them only during a larger frame, which the receive
    /// budget has admitted.
    fn charge_buffers<M>(&mut self, connection: &Connection<M>) {
        let account = &connection.account.borrow().shared;
        if self.charge.account() != account {
            self.charge.move_to(account);
        }

        let is_needed = self.ciphertext.len() <= connection.large_frame.awaited_bytes();
        if !is_needed && !account.has_room(Resource::TlsBytes, self.bytes_max) {
            self.shrink();
        }
        self.charge.set(self.extra_bytes());
    }

    /// Decrypts all that has arrived, for a connection that moves. After an error the session fails there.
    pub fn into_unread<M>(mut self, connection: &Connection<M>) -> Vec<u8> {
        let mut unread = self.overflow.split_off(self.taken);
        let _ = session_of(connection).receive(&mut self.ciphertext[self.pending], &mut |it| {
            unread.extend_from_slice(it)
        });
        unread
    }

    /// Writes plaintext into `room`, and returns how much; 0 at the end of the connection.
    pub async fn read<M>(
        &mut self,
        connection: &Connection<M>,
        stream: &mut Stream,
        mut room: &mut [u8],
    ) -> io::Result<usize> {
        let mut filled = room.write(&self.overflow[self.taken..])?;
        self.taken += filled;
        while !room.is_empty() && !session_of(connection).is_closed_by_peer {
            self.taken = 0;
            self.overflow.clear();
            if self.pending.is_empty()
                && (filled > 0 || self.receive(connection, stream).await? == 0)
            {
                break;
            }
            let ciphertext = &mut self.ciphertext[self.pending.clone()];
            let received = session_of(connection).receive_record(ciphertext, &mut |plaintext| {
                let count = room.write(plaintext).unwrap_or(0);
                filled += count;
                self.overflow.extend_from_slice(&plaintext[count..]);
            });
            match received {
                Ok(count) => self.pending.start += count,
                Err(why) => {
                    connection.close(CloseReason::of(CloseKind::Tls, why));
                    return Ok(0);
                }
            }
        }
        Ok(filled)
    }

    /// Waits for ciphertext, in a buffer whose size follows the last reads.
    async fn receive<M>(
        &mut self,
        connection: &Connection<M>,
        stream: &mut Stream,
    ) -> io::Result<usize> {
        let last = std::mem::take(&mut self.pending).end;
        self.small_reads = if last < READ_BYTES.0 {
            self.small_reads.saturating_add(1)
        } else {
            0
        };
        if self.ciphertext.is_empty() || self.small_reads == SMALL_READS_MAX {
            self.shrink();
        } else if last == self.ciphertext.len() && last < READ_BYTES.1 && !connection.awaits_login()
        {
            self.ciphertext = vec![0; (4 * last).min(READ_BYTES.1)].into();
        }
        if self.extra_bytes() > 0 || self.charge.amount() > 0 {
            self.charge_buffers(connection);
        }

        let result;
        (result, self.ciphertext) = stream.read(std::mem::take(&mut self.ciphertext)).await;
        self.pending = 0..result?;
        Ok(self.pending.end)
    }
}

fn session_of<M>(connection: &Connection<M>) -> RefMut<'_, Session> {
    RefMut::map(connection.tls.borrow_mut(), |it| {
        it.as_deref_mut()
            .expect("only the reader takes the session away")
    })
}
