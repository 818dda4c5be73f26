//! Sends ranges of files through the page cache, without ever blocking the core on a cold page. They are
//! what the cache could not keep or lend.
//!
//! A follower verifies batches itself, and gets them by sendfile. For a consumer, the sender has to read
//! them to verify them ([`VerifiedRange`]), and then sends those very bytes.
//!
//! Pages are looked for with cachestat(2) and RWF_NOWAIT, and missing ones are waited for by a read through
//! the ring.
//!
//! Pages are read ahead in a window. It covers the range at hand; once ranges follow each other
//! without a gap it runs on beyond it, up to what may be read, so that the disk works while the
//! client digests the last answer. The connections that send files at the same time share the
//! window, and take turns ([`FileTurns`]): of many, each reads no further than its next chunk.
//! Beside writes, each reads what the [`Device`] admits.

use highwater_base::mutants::mutant;
use highwater_tls::Session;
use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;

use monoio::buf::IoBufMut;
use monoio::fs::File;
use monoio::net::TcpStream;

use highwater_base::batch_verifier::ExpectedBatches;

use crate::config::ReactorConfig;
use crate::counters::{self, Count};
use crate::device::Device;
use crate::file_io::checked;
use crate::file_turns::{FileTurns, Turn};
use crate::signal::{Signal, yield_now};
use crate::socket::{self, or_none_sent};
use crate::verified_range::VerifiedRange;
use crate::{encrypted, file_io, readiness};

/// Bytes handed to the socket at once, after which other connections get their turn.
const CHUNK_BYTES: u64 = 512 * 1024;
/// The same beside writes, whose completions wait for the core.
const CHUNK_BESIDE_WRITES_BYTES: u64 = 128 * 1024;
/// Pages requested by one call on a running window: a request costs about 0.2 ms per MiB
/// (allocating pages and submitting the reads), during which the core does nothing else.
const READ_AHEAD_STEP_BYTES: u64 = 1024 * 1024;
/// The least that one call requests, however little the device is set to read ahead.
const WILL_NEED_BYTES_MIN: usize = 128 * 1024;
/// A socket that was full gets at least this much in its next turn.
const AFTER_FULL_BYTES_MIN: u64 = 64 * 1024;

/// The number of cachestat(2) on every architecture that the engine runs on; libc does not have it
/// for all of them.
const SYS_CACHESTAT: libc::c_long = 451;
/// Numbers in `struct cachestat`; the first counts the pages in the cache.
const CACHESTAT_FIELDS: usize = 5;

/// A connection's sequential sending of files.
#[derive(Debug)]
pub(crate) struct Sender {
    /// Bytes of one call that requests pages: of more, the kernel silently leaves out the rest.
    will_need_bytes: usize,
    /// How far ahead of a chunk a connection reads that sends alone.
    window_bytes: u64,
    /// Descriptor and end of what was sent last.
    sent: Option<(RawFd, u64)>,
    /// Descriptor and end of what was requested ahead.
    ahead: Option<(RawFd, u64)>,
    probe: Vec<u8>,
    /// The range being sent, unless its receiver verifies it.
    verified: Option<VerifiedRange>,
    /// Twice what the socket has taken last, if that was not all. More would be read in vain.
    appetite_bytes: u64,
    /// Set when its turn to send has come.
    turn: Rc<Signal>,
}

/// Where to send: a non-blocking descriptor and a view of it to wait on.
#[derive(Clone, Copy)]
pub(crate) struct Socket<'a> {
    pub fd: RawFd,
    pub stream: &'a TcpStream,
    pub tls: &'a RefCell<Option<Box<Session>>>,
}

impl Socket<'_> {
    /// Returns how many bytes were taken.
    fn send(self, bytes: &[u8]) -> io::Result<usize> {
        match self.tls.borrow_mut().as_mut() {
            Some(session) => encrypted::send_bytes(self.fd, session, bytes),
            None => socket::send(self.fd, bytes),
        }
    }

    /// The same for cached pages of a file, without TLS.
    fn send_file(self, file: RawFd, chunk: &Range<u64>) -> io::Result<usize> {
        let (mut offset, len) = (chunk.start as libc::off_t, chunk.end - chunk.start);
        // SAFETY: `offset` lives for the call.
        match checked(unsafe { libc::sendfile(self.fd, file, &mut offset, len as usize) }) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            sent => or_none_sent(sent),
        }
    }

    /// Waits until no ciphertext is left over.
    async fn flush(self) -> io::Result<()> {
        while !self
            .tls
            .borrow_mut()
            .as_mut()
            .map_or(Ok(true), |it| encrypted::send_output(self.fd, it))?
        {
            readiness::writable(self.stream).await?;
        }
        Ok(())
    }
}

impl Sender {
    pub fn new(config: &ReactorConfig) -> Sender {
        Sender {
            will_need_bytes: config.read_ahead_bytes.max(WILL_NEED_BYTES_MIN),
            window_bytes: config.cold_read_ahead_bytes as u64,
            sent: None,
            ahead: None,
            probe: Vec::new(),
            verified: None,
            appetite_bytes: CHUNK_BYTES,
            turn: Rc::default(),
        }
    }

    /// The following calls of [`Sender::send`] are for this range, which must hold the `expected` batches.
    pub fn begin_range(&mut self, range: &Range<u64>, expected: Option<ExpectedBatches>) {
        let expected = expected.filter(|_| !mutant("R50"));
        self.verified = expected.map(|expected| VerifiedRange::new(range, expected));
    }

    /// Where the file is corrupt or unreadable, after a failed send from `position`.
    pub fn failed_at(&self, position: u64) -> u64 {
        self.verified
            .as_ref()
            .map_or(position, VerifiedRange::failed_at)
    }

    /// Sends from the front of `range`; returns how many bytes, at least one. Pages up to
    /// `readable_end` may be read ahead.
    pub async fn send(
        &mut self,
        (turns, device): (&FileTurns, &Device),
        source: &Rc<File>,
        socket: Socket<'_>,
        range: Range<u64>,
        readable_end: u64,
    ) -> io::Result<usize> {
        let (file, at) = (source.as_raw_fd(), range.start);
        let chunk_bytes = device
            .limit()
            .map_or(CHUNK_BYTES, |_| CHUNK_BESIDE_WRITES_BYTES);
        let ahead_end = if self.sent == Some((file, at)) {
            readable_end.max(range.end)
        } else {
            range.end
        };
        let is_copied = self.verified.is_some() || socket.tls.borrow().is_some();

        let count = loop {
            // A turn reads one chunk at most.
            let turn = turns.take(&self.turn).await;
            let start = self.verified.as_ref().map_or(at, VerifiedRange::next_read);
            let chunk = start..range.end.min(start + chunk_bytes.min(self.appetite_bytes));
            self.load((turns, device), source, &chunk, (ahead_end, chunk_bytes))
                .await;
            let sent = if is_copied {
                self.send_copy(&turn, source, socket, chunk).await?
            } else {
                self.wait_for_ends(source, chunk.clone()).await?;
                Some(socket.send_file(file, &chunk)?)
            };

            drop(turn);
            match sent {
                Some(0) => readiness::writable(socket.stream).await?,
                Some(count) => break count,
                None => {}
            }
        };
        socket.flush().await?;
        if !is_copied {
            yield_now().await;
        }
        self.sent = Some((file, at + count as u64));
        Ok(count)
    }

    /// Requests the pages of a chunk, and reads ahead up to `ahead_end`.
    async fn load(
        &mut self,
        (turns, device): (&FileTurns, &Device),
        source: &Rc<File>,
        chunk: &Range<u64>,
        (ahead_end, chunk_bytes): (u64, u64),
    ) {
        let file = source.as_raw_fd();
        let (is_cold, senders) = (!is_cached(file, chunk), turns.wanted().max(1) as u64);
        let share = |bytes: u64| (bytes.min(self.window_bytes) / senders).max(chunk_bytes);
        if is_cold {
            counters::add(Count::ColdReads);
        }
        match device.limit() {
            Some(limit) if is_cold => {
                let range = chunk.start..ahead_end.min(chunk.start + share(limit));
                let _grant = device.admit(range.end - range.start, &self.turn).await;
                self.will_need(file, range.clone());
                // An unreadable page is an error only when its own chunk is sent.
                let _ = self.wait_for_ends(source, range).await;
            }
            Some(_) => {}
            None => {
                let window_bytes = share(u64::MAX);
                // Pages that were requested may have been dropped again.
                self.ahead.take_if(|_| is_cold);
                self.read_ahead(file, chunk.start, ahead_end, window_bytes);
            }
        }
    }

    /// Reads a chunk, and sends what has passed of it. Returns how many bytes the socket has taken, or
    /// `None` if none could be offered yet.
    async fn send_copy(
        &mut self,
        turn: &Turn<'_>,
        source: &Rc<File>,
        socket: Socket<'_>,
        chunk: Range<u64>,
    ) -> io::Result<Option<usize>> {
        let mut buffer = turn.take_buffer();
        buffer.clear();
        buffer.reserve_exact(CHUNK_BYTES as usize);
        let into = buffer.slice_mut(..(chunk.end - chunk.start) as usize);
        let (read, into) = file_io::read_cached_at(source, into, chunk.start).await;
        let buffer = into.into_inner();
        let result = read.and_then(|count| self.offer(&buffer[..count], socket));
        turn.return_buffer(buffer);

        // The device may have the right bytes.
        if result.as_ref().is_err_and(is_of_file) {
            // SAFETY: no memory is involved.
            unsafe { libc::posix_fadvise(source.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
        }
        result
    }

    fn offer(&mut self, read: &[u8], socket: Socket<'_>) -> io::Result<Option<usize>> {
        let bytes = match &mut self.verified {
            _ if read.is_empty() => return Err(io::ErrorKind::UnexpectedEof.into()),
            Some(verified) => verified.verify(read)?,
            None => read,
        };
        if bytes.is_empty() {
            self.appetite_bytes = CHUNK_BYTES;
            return Ok(None);
        }

        let count = socket.send(bytes)?;
        if let Some(verified) = &mut self.verified {
            verified.note_sent(&bytes[..count])?;
        }
        self.appetite_bytes = match count < bytes.len() {
            true => AFTER_FULL_BYTES_MIN.max(2 * count as u64),
            false => CHUNK_BYTES.min(2 * self.appetite_bytes),
        };
        Ok(Some(count))
    }

    /// Requests the pages of the window from `at` on that were not requested yet, never beyond
    /// `end`. Pages that are all there cost one look-up.
    fn read_ahead(&mut self, file: RawFd, at: u64, end: u64, window_bytes: u64) {
        let reach = at + self.window_bytes.max(CHUNK_BYTES);
        let from = match self.ahead {
            Some((known, upto)) if known == file && at <= upto && upto <= reach => upto,
            _ => at,
        };
        let upto = end.min(at + window_bytes);
        if from >= upto || (from > at && upto - from < READ_AHEAD_STEP_BYTES && upto < end) {
            return;
        }
        self.ahead = Some((file, upto));
        if !is_cached(file, &(from..upto)) {
            self.will_need(file, from..upto);
        }
    }

    fn will_need(&self, file: RawFd, range: Range<u64>) {
        for piece in range.clone().step_by(self.will_need_bytes) {
            let len = (self.will_need_bytes as u64).min(range.end - piece);
            // SAFETY: no memory is involved.
            unsafe {
                libc::posix_fadvise(
                    file,
                    piece as libc::off_t,
                    len as libc::off_t,
                    libc::POSIX_FADV_WILLNEED,
                );
            }
        }
    }

    /// Waits in the ring until the first and last page of a requested range are in memory.
    async fn wait_for_ends(&mut self, source: &Rc<File>, range: Range<u64>) -> io::Result<()> {
        for page in [range.start, range.end - 1] {
            if read_cached(source.as_raw_fd(), page, &mut [0]) == 0 {
                self.wait_for(source, page).await?;
            }
        }
        Ok(())
    }

    /// Waits in the ring until the page at `at` is in memory.
    async fn wait_for(&mut self, source: &Rc<File>, at: u64) -> io::Result<()> {
        let mut probe = std::mem::take(&mut self.probe);
        probe.resize(1, 0);
        let (result, probe) = file_io::read_at(source, probe, at).await;
        self.probe = probe;
        result.map(|_| ())
    }
}

/// Whether all pages are in memory or on their way. Older kernels only tell of the first and the last.
fn is_cached(file: RawFd, range: &Range<u64>) -> bool {
    cached(file, range)
        .unwrap_or_else(|| is_resident(file, range.start) && is_resident(file, range.end - 1))
}

/// Whether the page at `at` can be read without waiting.
fn is_resident(file: RawFd, at: u64) -> bool {
    // Comes first, because looking at a missing page with RWF_NOWAIT starts a read of that page alone.
    if cached(file, &(at..at + 1)) == Some(false) {
        return false;
    }
    let read = read_cached(file, at, &mut [0]);
    // A kernel or filesystem without RWF_NOWAIT reports that; then sendfile may wait, as it would
    // anyway.
    read == 1 || io::Error::last_os_error().raw_os_error() == Some(libc::EOPNOTSUPP)
}

/// Reads what is in memory, without waiting; how many bytes, none after an error.
fn read_cached(file: RawFd, at: u64, into: &mut [u8]) -> usize {
    let vector = libc::iovec {
        iov_base: into.as_mut_ptr().cast(),
        iov_len: into.len(),
    };
    // SAFETY: the vector names bytes that live for the whole call, and nobody else uses them.
    let read = unsafe { libc::preadv2(file, &vector, 1, at as libc::off_t, libc::RWF_NOWAIT) };
    usize::try_from(read).unwrap_or(0)
}

/// Whether sending failed because of the file and not because of the connection.
pub(crate) fn is_of_file(error: &io::Error) -> bool {
    let kind = error.kind();
    error.raw_os_error() == Some(libc::EIO)
        || kind == io::ErrorKind::UnexpectedEof
        || kind == io::ErrorKind::InvalidData
}

/// Whether the page cache holds all pages of a range, read already or not. `None` before Linux 6.5.
fn cached(file: RawFd, range: &Range<u64>) -> Option<bool> {
    // SAFETY: no memory is involved.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as u64;
    let pages = range.end.div_ceil(page_bytes) - range.start / page_bytes;
    let range = [range.start, range.end - range.start];
    let mut found = [0u64; CACHESTAT_FIELDS];
    // SAFETY: cachestat(2), Linux 6.5: both arrays have the layout of its structures, which consist
    // of 64-bit numbers only, and live for the call.
    let result =
        unsafe { libc::syscall(SYS_CACHESTAT, file, range.as_ptr(), found.as_mut_ptr(), 0) };
    (result == 0).then_some(found[0] >= pages)
}
