//! Standard output where it is a pipe. A write to a pipe succeeds before the reader has seen its bytes.
//!
//! A socket counts as a pipe, because that is what Node.js and some shells give to a child.

use std::fs::File;
use std::io::{self, stdout};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::time::Duration;

use highwater_base::mutants::mutant;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::unread::is_sent;
use crate::interrupt::LOOK_EVERY;

/// No event says that a pipe is empty. A reader that waits for input empties it within so many yields of
/// the processor, and a busy one is checked after each pause.
const YIELDS_MAX: usize = 200;
const PAUSE: Duration = Duration::from_millis(1);

pub(super) struct Pipe {
    out: File,
    is_socket: bool,
}

impl Pipe {
    /// `None` if standard output is something else.
    pub fn of_output() -> io::Result<Option<Pipe>> {
        let out = File::from(stdout().as_fd().try_clone_to_owned()?);
        let kind = out.metadata()?.file_type();
        let is_socket = kind.is_socket() && !mutant("U70");
        Ok((kind.is_fifo() || is_socket).then_some(Pipe { out, is_socket }))
    }

    fn is_empty(&self) -> io::Result<bool> {
        if self.is_socket {
            // A peer that closes drops its unread bytes, and the socket then has an error.
            return Ok(is_sent(self.out.as_fd())? && !output_events().contains(PollFlags::ERR));
        }
        Ok(rustix::io::ioctl_fionread(&self.out)? == 0)
    }

    /// Waits a short time for the reader to take all bytes, and returns whether it has.
    pub async fn await_empty(&self) -> io::Result<bool> {
        for _ in 0..YIELDS_MAX {
            if self.is_empty()? {
                return Ok(true);
            }
            std::thread::yield_now();
        }

        let emptied = async {
            while !self.is_empty()? {
                tokio::time::sleep(PAUSE).await;
            }
            Ok(true)
        };
        let waited = tokio::time::timeout(LOOK_EVERY, emptied).await;
        waited.unwrap_or(Ok(false))
    }
}

/// Whether the output is a pipe that nobody reads any more. A write would tell, but there may be none for
/// hours, and `| head` would not end.
pub(super) fn is_reader_gone() -> bool {
    output_events().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// What the kernel says of standard output now, without a wait.
pub(super) fn output_events() -> PollFlags {
    let out = stdout();
    let mut polled = [PollFd::new(&out, PollFlags::OUT)];
    match poll(&mut polled, Some(&Timespec::default())) {
        Ok(_) => polled[0].revents(),
        Err(_) => PollFlags::empty(),
    }
}
