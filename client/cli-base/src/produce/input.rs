//! Standard input or a file as pieces, without holding up what else the command does.
//!
//! A thread of its own reads, because a terminal or a pipe may bring nothing for hours and the
//! kernel offers no other way for all of them. The thread is not joined: a command that ends does
//! not wait for another line.

use std::io::{self, Read};

use tokio::sync::mpsc;

use crate::text_stream;

const READ_BYTES: usize = 256 * 1024;
/// Pieces that were read and not taken; the thread waits then.
const PIECES_WAITING_MAX: usize = 4;

/// What one read brought comes as one piece: a typed line at once, a file in large pieces.
#[derive(Debug)]
pub struct Input {
    pieces: mpsc::Receiver<io::Result<Vec<u8>>>,
}

impl Input {
    /// Begins to read.
    ///
    /// # Errors
    /// The system has no thread to give.
    pub fn read_from(source: impl Read + Send + 'static) -> io::Result<Input> {
        Input::start(move |pieces| read_all(source, pieces))
    }

    /// Begins to read text, which arrives as [`text_stream::as_utf8`] returns it.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn read_text_from(source: impl Read + Send + 'static) -> io::Result<Input> {
        Input::start(move |pieces| match text_stream::as_utf8(source) {
            Ok(text) => read_all(text, pieces),
            // The send fails only if the command has ended.
            Err(error) => drop(pieces.blocking_send(Err(error))),
        })
    }

    fn start(
        read: impl FnOnce(&mpsc::Sender<io::Result<Vec<u8>>>) + Send + 'static,
    ) -> io::Result<Input> {
        let (sender, pieces) = mpsc::channel(PIECES_WAITING_MAX);
        let named = std::thread::Builder::new().name("input".to_string());
        named.spawn(move || read(&sender))?;
        Ok(Input { pieces })
    }

    /// The next piece, `None` at the end.
    ///
    /// # Errors
    /// Reading failed; nothing comes after that.
    pub async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        // A fast source always has a piece ready, which would keep the producer from sending.
        tokio::task::yield_now().await;
        self.pieces.recv().await.transpose()
    }
}

fn read_all(mut source: impl Read, pieces: &mpsc::Sender<io::Result<Vec<u8>>>) {
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let piece = match source.read(&mut buffer) {
            Ok(0) => return,
            Ok(count) => Ok(buffer.get(..count).unwrap_or_default().to_vec()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => Err(error),
        };
        let failed = piece.is_err();
        if pieces.blocking_send(piece).is_err() || failed {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_client::driver::on_tokio::block_on;

    use super::*;

    struct Fails;

    impl Read for Fails {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::ErrorKind::IsADirectory.into())
        }
    }

    #[test]
    fn other_tasks_run_before_a_piece_that_is_ready() {
        let (sender, pieces) = mpsc::channel(1);
        sender.try_send(Ok(vec![1])).expect("room");

        let has_run = block_on(async {
            let other = tokio::spawn(async {});
            Input { pieces }.next().await.expect("a piece");
            other.is_finished()
        });
        assert!(has_run.expect("a runtime"));
    }

    #[test]
    fn all_of_the_input_comes_and_then_its_end_or_its_error() {
        let bytes: Vec<u8> = (0..3 * READ_BYTES + 7).map(|at| at as u8).collect();
        let source = io::Cursor::new(bytes.clone()).chain(Fails);
        let read = block_on(async {
            let mut input = Input::read_from(source).expect("a thread");
            let mut read = Vec::new();
            loop {
                match input.next().await {
                    Ok(Some(piece)) => read.extend(piece),
                    end => return (read, end.map_err(|error| error.kind()), input.next().await),
                }
            }
        });
        let (read, end, after) = read.expect("a runtime");
        assert_eq!(read, bytes);
        assert_eq!(end, Err(io::ErrorKind::IsADirectory));
        assert!(matches!(after, Ok(None)));
    }
}
