//! Writes to standard output without stopping the client, which has to keep its group and its locks.

use std::fs::File;
use std::io::{self, IsTerminal, Write, stdout};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_base::mutants::mutant;
use rustix::event::PollFlags;

use super::Reader;
use super::pipe::output_events;
use crate::interrupt::LOOK_EVERY;

/// An output that polls as writable takes so many bytes without a wait.
const ATOMIC_BYTES: usize = 4096;
/// A reader shows that it lives by taking so many.
const PIECE_BYTES: usize = 64 << 10;

pub(super) struct Output {
    /// Not `Stdout`, which looks for line ends in everything.
    file: Arc<File>,
    /// A program or a person takes the bytes, and may be slow.
    pub has_reader: bool,
}

impl Output {
    pub fn standard() -> io::Result<Output> {
        let file = File::from(stdout().as_fd().try_clone_to_owned()?);
        let kind = file.metadata()?.file_type();
        Ok(Output {
            has_reader: kind.is_fifo() || kind.is_socket() || file.is_terminal(),
            file: Arc::new(file),
        })
    }

    /// Writes the text, and empties it. While that waits, `reader` attends to its group.
    pub async fn write(&self, text: &mut Vec<u8>, reader: &mut impl Reader) -> io::Result<()> {
        let has_room = || text.len() <= ATOMIC_BYTES && output_events().contains(PollFlags::OUT);
        if !self.has_reader || text.is_empty() || has_room() || mutant("U69") {
            return self.file.as_ref().write_all(text.drain(..).as_slice());
        }

        let has_moved = Arc::new(AtomicBool::new(false));
        let (file, moves, bytes) = (
            Arc::clone(&self.file),
            Arc::clone(&has_moved),
            std::mem::take(text),
        );
        let mut writing = tokio::task::spawn_blocking(move || {
            for piece in bytes.chunks(PIECE_BYTES) {
                file.as_ref().write_all(piece)?;
                moves.store(true, Ordering::Relaxed);
            }
            io::Result::Ok(bytes)
        });

        loop {
            if let Ok(written) = tokio::time::timeout(LOOK_EVERY, &mut writing).await {
                *text = written??;
                text.clear();
                reader.attend(true).await;
                return Ok(());
            }
            reader
                .attend(has_moved.swap(false, Ordering::Relaxed))
                .await;
        }
    }
}
