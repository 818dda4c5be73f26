//! Lines on their way to a descriptor that may be slow, full or closed: they are put into a bounded
//! queue, and a thread of its own writes them.
//!
//! Only that thread ever waits for the descriptor, and nothing that happens to it ends the process.
//! A line that finds no room, or that cannot be written, is lost and counted; once writing works
//! again and the queue is empty, the number is handed to `report_lost`.
//!
//! `tracing-appender` is not used: it bounds lines instead of bytes, forgets what it could not write,
//! and at the end prints to standard output when its queue is full, which is where the same reader
//! that does not read may sit.

use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

/// Lines that may wait to be written.
const LINES_MAX: usize = 16_384;
/// Their bytes together.
const BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Default)]
struct Progress {
    /// Bytes that wait.
    queued_bytes: AtomicUsize,
    /// Lines that were put into the queue.
    queued: AtomicU64,
    /// Lines that were written to nowhere, or found no room.
    lost: AtomicU64,
    /// How many lines had left the queue when it was last empty.
    done: Mutex<u64>,
    emptied: Condvar,
}

/// The queue; the thread ends with it.
#[derive(Debug)]
pub(crate) struct LineQueue {
    lines: SyncSender<Vec<u8>>,
    progress: Arc<Progress>,
}

impl LineQueue {
    /// Starts the thread that writes to `out`. `report_lost` is given how many lines were lost since it
    /// was last called; what it logs comes back to this queue like any line.
    ///
    /// # Errors
    /// No thread can be started.
    pub fn start(
        thread_name: &str,
        out: impl Write + Send + 'static,
        report_lost: fn(u64),
    ) -> io::Result<LineQueue> {
        let (lines, waiting) = sync_channel(LINES_MAX);
        let progress = Arc::new(Progress::default());
        let writer = LineWriter {
            out,
            progress: Arc::clone(&progress),
            report_lost,
            lost_reported: 0,
            works: true,
            ends_within_line: false,
            done: 0,
        };
        std::thread::Builder::new()
            .name(thread_name.to_owned())
            .spawn(move || writer.run(&waiting))?;
        Ok(LineQueue { lines, progress })
    }

    /// Leaves a line to be written, or counts it as lost. Never waits.
    pub fn push(&self, line: &[u8]) {
        let progress = &self.progress;
        let waiting = progress
            .queued_bytes
            .fetch_add(line.len(), Ordering::Relaxed);
        progress.queued.fetch_add(1, Ordering::SeqCst);
        let has_room = waiting + line.len() <= BYTES_MAX;
        if !has_room || self.lines.try_send(line.to_vec()).is_err() {
            progress
                .queued_bytes
                .fetch_sub(line.len(), Ordering::Relaxed);
            progress.queued.fetch_sub(1, Ordering::SeqCst);
            progress.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether a less important line is to be pushed, or else counts as lost. It may use half the queue.
    pub fn admits_minor(&self) -> bool {
        let has_room = self.progress.queued_bytes.load(Ordering::Relaxed) < BYTES_MAX / 2;
        self.progress
            .lost
            .fetch_add((!has_room).into(), Ordering::Relaxed);
        has_room
    }

    /// Lines lost so far.
    pub fn lost(&self) -> u64 {
        self.progress.lost.load(Ordering::Relaxed)
    }

    /// Waits until everything that was pushed has been written or lost, at most so long.
    pub fn drain(&self, at_most: Duration) {
        let wanted = self.progress.queued.load(Ordering::SeqCst);
        let done = self.progress.done.lock();
        let done = done.unwrap_or_else(PoisonError::into_inner);
        // Without this bound, a reader that does not read would keep the process from ending.
        let _ = self
            .progress
            .emptied
            .wait_timeout_while(done, at_most, |done| *done < wanted);
    }
}

struct LineWriter<W> {
    out: W,
    progress: Arc<Progress>,
    report_lost: fn(u64),
    lost_reported: u64,
    /// Whether the last write did.
    works: bool,
    /// A line was written in part: the next one begins on a line of its own.
    ends_within_line: bool,
    done: u64,
}

impl<W: Write> LineWriter<W> {
    fn run(mut self, waiting: &Receiver<Vec<u8>>) {
        loop {
            let line = match waiting.try_recv() {
                Ok(line) => line,
                Err(TryRecvError::Disconnected) => return,
                Err(TryRecvError::Empty) => {
                    self.emptied();
                    match waiting.recv() {
                        Ok(line) => line,
                        Err(_) => return,
                    }
                }
            };
            self.progress
                .queued_bytes
                .fetch_sub(line.len(), Ordering::Relaxed);
            self.write(&line);
            self.done += 1;
        }
    }

    fn emptied(&mut self) {
        let lost = self.progress.lost.load(Ordering::Relaxed);
        if self.works && lost > self.lost_reported {
            (self.report_lost)(lost - self.lost_reported);
            self.lost_reported = lost;
        }
        let done = self.progress.done.lock();
        *done.unwrap_or_else(PoisonError::into_inner) = self.done;
        self.progress.emptied.notify_all();
    }

    fn write(&mut self, line: &[u8]) {
        let broken_off = self.ends_within_line;
        let begun = if broken_off {
            self.write_all(b"\n")
        } else {
            Ok(())
        };
        let written = begun.and_then(|()| {
            self.ends_within_line = false;
            self.write_all(line)
        });
        self.works = written.is_ok();
        if written.is_err() {
            self.progress.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// As `Write::write_all`, but remembers whether a part was written.
    fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.out.write(bytes) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => {
                    bytes = &bytes[count..];
                    self.ends_within_line = !bytes.is_empty();
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// What becomes of each write, in turn; then all succeed.
    enum Outcome {
        Part(usize),
        Fails,
    }

    struct Out {
        plan: Vec<Outcome>,
        written: Sender<Vec<u8>>,
    }

    impl Write for Out {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let count = match self.plan.is_empty() {
                true => bytes.len(),
                false => match self.plan.remove(0) {
                    Outcome::Part(count) => count,
                    Outcome::Fails => return Err(ErrorKind::StorageFull.into()),
                },
            };
            let _ = self.written.send(bytes[..count].to_vec());
            Ok(count)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Takes nothing until it is let go, like a pipe whose reader has stopped.
    struct Stuck {
        go: Receiver<()>,
    }

    impl Write for Stuck {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self.go.recv();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_line_that_cannot_be_written_is_lost_counted_and_ends_nothing() {
        static REPORTED: AtomicU64 = AtomicU64::new(0);
        let (written, lines) = channel();
        let out = Out {
            plan: vec![Outcome::Part(3), Outcome::Fails, Outcome::Fails],
            written,
        };
        let report = |lost| {
            REPORTED.fetch_add(lost, Ordering::SeqCst);
        };
        let queue = LineQueue::start("test", out, report).expect("a thread");
        for line in ["first\n", "second\n"] {
            queue.push(line.as_bytes());
            queue.drain(LONG);
        }
        assert_eq!((queue.lost(), REPORTED.load(Ordering::SeqCst)), (2, 0));
        queue.push(b"third\n");
        queue.drain(LONG);
        assert_eq!((queue.lost(), REPORTED.load(Ordering::SeqCst)), (2, 2));
        drop(queue);
        let all: Vec<u8> = lines.iter().flatten().collect();
        assert_eq!(String::from_utf8_lossy(&all), "fir\nthird\n");
    }

    #[test]
    fn a_reader_that_does_not_read_holds_no_thread_up_and_memory_is_bounded() {
        let (let_go, go) = channel();
        let queue = LineQueue::start("test", Stuck { go }, |_| {}).expect("a thread");
        let line = vec![b'x'; BYTES_MAX / 8];
        for _ in 0..100 {
            queue.push(&line);
        }
        // Eight wait, and one more if the thread has taken the first by then.
        assert!((91..=92).contains(&queue.lost()), "{}", queue.lost());
        queue.drain(Duration::ZERO);
        drop(let_go);
        queue.drain(LONG);
        assert_eq!(queue.progress.queued_bytes.load(Ordering::SeqCst), 0);
    }
}
