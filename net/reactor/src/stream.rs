//! A connection's socket as the runtime knows it: the reader receives from it, and the writer waits on it.

use std::io;
use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::os::fd::{FromRawFd, IntoRawFd, RawFd};
use std::rc::{Rc, Weak};

use monoio::buf::IoBufMut;
use monoio::io::{AsyncReadRent, AsyncWriteRent};
use monoio::net::TcpStream;

use crate::driver::is_epoll;
use crate::readiness;

/// The reader's end, which owns the descriptor.
pub(crate) enum Stream {
    Ring(TcpStream),
    /// Epoll takes a descriptor only once, so reader and writer share its registration.
    Epoll(Rc<TcpStream>),
}

/// The writer's end.
pub(crate) enum View {
    /// A second stream on the reader's descriptor, which it never closes.
    Ring(ManuallyDrop<TcpStream>),
    Epoll(Rc<TcpStream>),
}

impl Stream {
    /// Fails when epoll is out of memory or at `fs.epoll.max_user_watches`; the socket is closed then.
    pub fn new(socket: std::net::TcpStream) -> io::Result<Stream> {
        let stream = TcpStream::from_std(socket)?;
        Ok(match is_epoll() {
            true => Stream::Epoll(Rc::new(stream)),
            false => Stream::Ring(stream),
        })
    }

    /// What [`View::new`] needs beside the descriptor.
    pub fn registration(&self) -> Weak<TcpStream> {
        match self {
            Stream::Ring(_) => Weak::new(),
            Stream::Epoll(stream) => Rc::downgrade(stream),
        }
    }

    /// Returns how many bytes it has put into the buffer, and the buffer.
    pub async fn read<B: IoBufMut>(&mut self, mut buffer: B) -> (io::Result<usize>, B) {
        match self {
            Stream::Ring(stream) => loop {
                let result;
                (result, buffer) = stream.read(buffer).await;
                // sendfile and splice make a socket non-blocking, and a ring may then decline to wait.
                if !would_block(&result) || stream.readable(false).await.is_err() {
                    return (result, buffer);
                }
            },
            Stream::Epoll(stream) => (readiness::receive(stream, &mut buffer).await, buffer),
        }
    }
}

impl View {
    /// # Safety
    /// The descriptor is that of a [`Stream`], which is not dropped while somebody waits on the view.
    pub unsafe fn new(fd: RawFd, registration: &Weak<TcpStream>) -> View {
        if let Some(stream) = registration.upgrade() {
            return View::Epoll(stream);
        }
        // SAFETY: the descriptor is open, and the view never closes it.
        let stream = TcpStream::from_std(unsafe { std::net::TcpStream::from_raw_fd(fd) });
        View::Ring(ManuallyDrop::new(
            stream.expect("the ring knows every descriptor"),
        ))
    }

    /// Sends through the ring; returns how many bytes, possibly none, and the buffer.
    pub async fn send(&mut self, bytes: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        let View::Ring(stream) = self else {
            return (Ok(0), bytes);
        };
        let (result, bytes) = stream.write(bytes).await;
        (if would_block(&result) { Ok(0) } else { result }, bytes)
    }

    /// Frees the view's memory. Nobody waits on it any more.
    pub fn release(self) {
        if let View::Ring(stream) = self {
            let _ = ManuallyDrop::into_inner(stream).into_raw_fd();
        }
    }
}

impl Deref for View {
    type Target = TcpStream;

    fn deref(&self) -> &TcpStream {
        match self {
            View::Ring(stream) => stream,
            View::Epoll(stream) => stream,
        }
    }
}

fn would_block(result: &io::Result<usize>) -> bool {
    result
        .as_ref()
        .is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock)
}
