//! Sends large pieces of the cache without a copy: the socket refers to the cache's own pages.
//!
//! This is what sendfile does within the kernel, but from memory instead of a file. vmsplice(2) puts the
//! pages into a pipe, and splice(2) moves them on to the socket. It pays only with huge pages.
//!
//! The kernel does not say when it is done with a page, so a spliced buffer is never written again. Its
//! pool replaces it with fresh pages from the arena. The socket may then be all that keeps a whole huge
//! page in memory, so [`HeldPages`] counts those against a limit of the node.

mod held_pages;
#[cfg(test)]
mod tests;

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSlice, PipeReader, PipeWriter};
use std::os::fd::{AsRawFd, RawFd};
use std::ptr::null_mut;

use highwater_base::allowance::Total;
use highwater_base::buffer::memory::Pages;
use highwater_base::mutants::mutant;
use highwater_port::SendPiece;

use self::held_pages::Holders;
pub(crate) use self::held_pages::{CLOSING_SOCKETS_MAX, HeldPages, release_idle};
use crate::arena::{FreshPages, HUGE_PAGE_BYTES};
use crate::file_io::checked;
use crate::socket::{Sent, or_none_sent};

/// The size of the pipe, and so the most that one call sends.
const PIPE_BYTES: usize = 1 << 20;
/// A smaller piece is cheaper to copy.
const PIECE_BYTES_MIN: usize = 64 << 10;
/// Replacing a buffer's pages pays only for a reader that takes at least this fraction of it at once.
const FIRST_PIECE_SHARES: usize = 8;
const PIECES_PER_CALL_MAX: usize = PIPE_BYTES / PIECE_BYTES_MIN + 1;

/// It is empty between two sends.
struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
    /// Takes what a socket has no room for.
    null: File,
}

impl Pipe {
    fn open() -> io::Result<Pipe> {
        let (reader, writer) = io::pipe()?;
        // SAFETY: no memory is involved.
        let size = unsafe { libc::fcntl(writer.as_raw_fd(), libc::F_SETPIPE_SZ, PIPE_BYTES) };
        checked(size as isize)?;
        let null = File::options().write(true).open("/dev/null")?;
        let pipe = Pipe {
            reader,
            writer,
            null,
        };

        // A sandbox may forbid either call.
        let count = pipe.fill(&[IoSlice::new(b"probe")])?;
        pipe.move_to(pipe.null.as_raw_fd(), count, 0)?;
        Ok(pipe)
    }

    /// Returns how many bytes have fitted.
    fn fill(&self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let (pipe, vectors) = (self.writer.as_raw_fd(), parts.as_ptr().cast());
        // SAFETY: an `IoSlice` has the layout of an `iovec`. The kernel takes references of its own to the
        // pages, and only reads them.
        checked(unsafe { libc::vmsplice(pipe, vectors, parts.len(), libc::SPLICE_F_NONBLOCK) })
    }

    fn move_to(&self, target: RawFd, len: usize, flags: libc::c_uint) -> io::Result<usize> {
        let (pipe, flags) = (self.reader.as_raw_fd(), flags | libc::SPLICE_F_NONBLOCK);
        // SAFETY: no memory is involved.
        checked(unsafe { libc::splice(pipe, null_mut(), target, null_mut(), len, flags) })
    }

    /// Bytes that stayed in the pipe would go to the next connection.
    fn discard(&self, mut len: usize) {
        while len > 0 && !mutant("R61") {
            let discarded = self.move_to(self.null.as_raw_fd(), len, 0);
            len -= discarded.expect("/dev/null takes all that a pipe has");
        }
    }
}

/// A core's means to splice.
pub(crate) struct Splicer {
    /// Made at the first use, because the kernel limits the size of all pipes of a user.
    pipe: OnceCell<Option<Pipe>>,
    fresh_pages: FreshPages,
    /// The [`HeldPages`] of all connections of the node, and their limit.
    held: Total,
    held_max: usize,
    pub holders: Holders,
}

impl Splicer {
    pub fn new(fresh_pages: FreshPages, held: Total, held_bytes_max: usize) -> Splicer {
        Splicer {
            pipe: OnceCell::new(),
            fresh_pages,
            held,
            held_max: held_bytes_max / HUGE_PAGE_BYTES,
            holders: Holders::default(),
        }
    }

    /// Whether a piece is to be spliced instead of copied.
    #[inline]
    pub fn takes(&self, piece: &SendPiece) -> bool {
        piece.len() >= PIECE_BYTES_MIN && self.takes_large(piece)
    }

    fn takes_large(&self, piece: &SendPiece) -> bool {
        let pays = match piece.pages() {
            Pages::Reused => false,
            Pages::Spliced => true,
            Pages::Replaceable { bytes } => {
                piece.len() * FIRST_PIECE_SHARES >= bytes && self.fresh_pages.are_ready()
            }
        };
        pays && self.held.get() < self.held_max && self.pipe.get_or_init(open_pipe).is_some()
    }

    /// Sends from the front of a queue, of whose first piece `skip` bytes are sent. [`Splicer::takes`] has
    /// accepted that piece, and the socket is non-blocking.
    pub fn send(
        &self,
        socket: RawFd,
        held: &mut HeldPages,
        queue: &VecDeque<SendPiece>,
        mut skip: usize,
    ) -> io::Result<Sent> {
        let pipe = self.pipe.get().and_then(Option::as_ref);
        let pipe = pipe.expect("a piece was accepted");

        let mut parts = [IoSlice::new(&[]); PIECES_PER_CALL_MAX];
        let (mut count, mut offered) = (0, 0);
        for piece in queue {
            if count > 0 && (offered >= PIPE_BYTES || !self.takes(piece)) {
                break;
            }
            piece.mark_spliced();
            let bytes = piece.bytes().expect("it has pages");
            parts[count] = IoSlice::new(&bytes[std::mem::take(&mut skip)..]);
            offered += parts[count].len();
            count += 1;
        }

        let filled = pipe.fill(&parts[..count])?;
        let has_more = filled < offered || count < queue.len();
        let moved = pipe.move_to(
            socket,
            filled,
            if has_more { libc::SPLICE_F_MORE } else { 0 },
        );
        pipe.discard(filled - moved.as_ref().unwrap_or(&0));
        let bytes = or_none_sent(moved)?;

        let mut rest = bytes;
        for part in &parts[..count] {
            let taken = &part[..part.len().min(rest)];
            if !taken.is_empty() {
                held.add(taken, &self.held);
            }
            rest -= taken.len();
        }
        Ok(Sent {
            bytes,
            is_full: bytes < filled,
        })
    }
}

fn open_pipe() -> Option<Pipe> {
    let warn = |error: &io::Error| {
        tracing::warn!(%error, "this core copies large fetches, because it cannot splice them; allow \
            vmsplice and splice, and 256 pages for each core in fs.pipe-user-pages-soft");
    };
    Pipe::open().inspect_err(warn).ok()
}
