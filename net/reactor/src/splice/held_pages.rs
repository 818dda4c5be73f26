//! Counts the huge pages that sockets refer to, until their clients have acknowledged the bytes.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::os::fd::{BorrowedFd, RawFd};
use std::rc::Rc;
use std::time::Duration;

use highwater_base::allowance::Total;
use highwater_port::{ConnectionId, Service};
use socket2::SockRef;

use crate::arena::HUGE_PAGE_BYTES;
use crate::connection::Connection;
use crate::core_state::Core;
use crate::signal::Signal;

/// How often a core looks at the sockets that hold pages and send nothing more.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// A connection that has ended keeps its socket for so many looks, until its last response has arrived.
const LOOKS_AT_CLOSE: u32 = 1000;
/// Such sockets of one core. Each takes a descriptor that no client has.
pub(crate) const CLOSING_SOCKETS_MAX: usize = 4;

/// The huge pages that a connection's socket may refer to. It travels with the socket between cores.
#[derive(Debug, Default)]
pub(crate) struct HeldPages {
    /// Each page's number, and the value of `spliced_bytes` at which its last byte is sent. Oldest first.
    pages: VecDeque<(usize, u64)>,
    spliced_bytes: u64,
    /// The node's count, from the first splice on.
    total: Option<Total>,
}

impl HeldPages {
    /// Forgets the pages whose bytes the other end has acknowledged.
    #[inline]
    pub fn release_acknowledged(&mut self, socket: RawFd) {
        if self.pages.is_empty() {
            return;
        }
        let mut unacknowledged: libc::c_int = 0;
        // SAFETY: the kernel writes one integer, which lives for the call.
        if unsafe { libc::ioctl(socket, libc::TIOCOUTQ, &raw mut unacknowledged) } != 0 {
            return;
        }

        // Copied bytes count as spliced ones here, which can only keep a page for longer.
        let acknowledged = self.spliced_bytes.saturating_sub(unacknowledged as u64);
        self.release(self.pages.partition_point(|it| it.1 <= acknowledged));
    }

    /// Makes the close of a socket reset it if it still has pages. The kernel would keep them for as long
    /// as a client reads slowly.
    pub(super) fn reset_if_held(self, socket: RawFd) {
        if !self.pages.is_empty() {
            // SAFETY: the caller has not closed it yet.
            let socket = unsafe { BorrowedFd::borrow_raw(socket) };
            // It fails only for a socket that has ended, and so has no pages.
            let _ = SockRef::from(&socket).set_linger(Some(Duration::ZERO));
        }
    }

    fn release(&mut self, count: usize) {
        self.pages.drain(..count);
        if let Some(total) = self.total.as_ref().filter(|_| count > 0) {
            total.subtract(count);
        }
    }

    /// The socket has taken these bytes.
    pub(super) fn add(&mut self, bytes: &[u8], total: &Total) {
        self.total.get_or_insert_with(|| total.clone());
        self.spliced_bytes += bytes.len() as u64;
        let first = bytes.as_ptr().addr();
        for page in first / HUGE_PAGE_BYTES..=(first + bytes.len() - 1) / HUGE_PAGE_BYTES {
            if self.pages.pop_back_if(|last| last.0 == page).is_none() {
                total.add(1);
            }
            self.pages.push_back((page, self.spliced_bytes));
        }
    }
}

impl Drop for HeldPages {
    fn drop(&mut self) {
        self.release(self.pages.len());
    }
}

/// The connections of a core that hold pages. Each has at least one, which limits their number.
#[derive(Debug, Default)]
pub(crate) struct Holders {
    open: RefCell<Vec<ConnectionId>>,
    has_open: Signal,
    closing: Cell<usize>,
}

impl Holders {
    /// Looks after a connection's pages, if it has any.
    pub fn watch<M>(&self, connection: &Connection<M>, held: &HeldPages) {
        if !held.pages.is_empty() && !connection.is_page_holder.replace(true) {
            self.open.borrow_mut().push(connection.id);
            self.has_open.set();
        }
    }

    /// Waits a while for the pages of a socket that is about to be closed.
    pub async fn release_at_close(&self, socket: RawFd, mut held: HeldPages) {
        held.release_acknowledged(socket);
        if !held.pages.is_empty() && self.closing.get() < CLOSING_SOCKETS_MAX {
            self.closing.update(|it| it + 1);
            for _ in 0..LOOKS_AT_CLOSE {
                monoio::time::sleep(LOOK_EVERY).await;
                held.release_acknowledged(socket);
                if held.pages.is_empty() {
                    break;
                }
            }
            self.closing.update(|it| it - 1);
        }
        held.reset_if_held(socket);
    }
}

/// The task that releases the pages of idle connections, which would otherwise use up the node's limit.
pub(crate) async fn release_idle<S: Service>(core: Rc<Core<S>>) {
    let holders = &core.splicer.holders;
    let still_holds = |connection: Rc<Connection<S::Message>>| {
        let mut held = connection.held_pages.borrow_mut();
        held.release_acknowledged(connection.fd);
        connection.is_page_holder.set(!held.pages.is_empty());
        connection.is_page_holder.get()
    };
    loop {
        if holders.open.borrow().is_empty() {
            holders.has_open.wait().await;
        }
        monoio::time::sleep(LOOK_EVERY).await;
        let mut open = holders.open.borrow_mut();
        open.retain(|id| core.connection(*id).is_some_and(still_holds));
    }
}
