//! Discards every request and sends an empty Produce response. Its rate is the limit of `replay`.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;

use clap::Args;

use crate::kafka_frames::{CORRELATION_AT, Decoder};
use crate::pinning::pin;

/// Length, correlation number, no tags, no topics, throttle time, no tags.
const RESPONSE: [u8; 15] = [0, 0, 0, 11, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0];

/// Flags of `responder`.
#[derive(Debug, Args)]
pub struct ResponderArgs {
    /// Address to listen on.
    #[arg(long)]
    listen: SocketAddr,
    /// CPU core to pin to.
    #[arg(long)]
    core: Option<usize>,
}

fn discard(socket: &TcpStream, mut bytes: usize) -> io::Result<()> {
    let flags = libc::MSG_TRUNC | libc::MSG_WAITALL;
    while bytes > 0 {
        // SAFETY: with MSG_TRUNC a TCP socket drops the bytes and writes to no buffer (tcp(7)).
        match unsafe { libc::recv(socket.as_raw_fd(), std::ptr::null_mut(), bytes, flags) } {
            ..0 => return Err(io::Error::last_os_error()),
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            dropped => bytes -= dropped as usize,
        }
    }
    Ok(())
}

fn serve(mut socket: TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let mut head = [0; CORRELATION_AT + 4];
    let mut response = RESPONSE;
    loop {
        socket.read_exact(&mut head)?;
        let frame_bytes = 4 + Decoder { bytes: &head }.i32()? as u32 as usize;
        discard(&socket, frame_bytes.saturating_sub(head.len()))?;
        response[4..8].copy_from_slice(&head[CORRELATION_AT..]);
        socket.write_all(&response)?;
    }
}

/// Serves each connection on a thread, until a signal ends the process.
///
/// # Errors
/// The address or the core is unavailable.
pub fn run(args: &ResponderArgs) -> io::Result<()> {
    pin(args.core)?;
    let listener = TcpListener::bind(args.listen)?;
    println!("ready on {}", listener.local_addr()?);
    loop {
        let (socket, _) = listener.accept()?;
        std::thread::Builder::new().spawn(move || serve(socket))?;
    }
}
