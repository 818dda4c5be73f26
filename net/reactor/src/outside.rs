//! Mail from threads that are no core: a short list per core behind a lock, which the core looks at
//! only when its doorbell has a flag for it. A core without mail from outside never takes the lock.
//!
//! Whoever writes from outside gets no mail back: an answer's way is part of the message.

use std::collections::VecDeque;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use highwater_base::CoreId;
use highwater_port::ConnectionInfo;

use crate::mailbox::{CONTROL_OUTSIDE, Doorbell, Socket};

/// Messages from outside that wait for one core, at most.
pub const OUTSIDE_MESSAGES_MAX: usize = 256;

/// A message, and the connection that it comes with.
type Letter<M> = (M, Option<Socket>);

/// What waits for one core.
#[derive(Debug)]
pub(crate) struct OutsideMail<M>(Mutex<VecDeque<Letter<M>>>);

impl<M> Default for OutsideMail<M> {
    fn default() -> OutsideMail<M> {
        OutsideMail(Mutex::new(VecDeque::new()))
    }
}

impl<M> OutsideMail<M> {
    fn list(&self) -> MutexGuard<'_, VecDeque<Letter<M>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The oldest message.
    pub fn take(&self) -> Option<Letter<M>> {
        self.list().pop_front()
    }
}

/// A message that was not taken on: too many wait already.
#[derive(Debug)]
pub struct OutsideFull<M>(pub M);

/// Writes to cores from any thread.
#[derive(Debug)]
pub struct OutsidePost<M> {
    cores: Vec<(Arc<OutsideMail<M>>, Arc<Doorbell>)>,
}

impl<M> Clone for OutsidePost<M> {
    fn clone(&self) -> OutsidePost<M> {
        OutsidePost {
            cores: self.cores.clone(),
        }
    }
}

impl<M> OutsidePost<M> {
    pub(crate) fn new(cores: Vec<(Arc<OutsideMail<M>>, Arc<Doorbell>)>) -> OutsidePost<M> {
        OutsidePost { cores }
    }

    /// Puts a message into a core's list and wakes the core; it comes out of
    /// [`highwater_port::Service::on_outside`].
    ///
    /// # Errors
    /// The message, when [`OUTSIDE_MESSAGES_MAX`] wait or there is no such core.
    pub fn send(&self, to: CoreId, message: M) -> Result<(), OutsideFull<M>> {
        self.post(to, message, None)
    }

    /// Opens a client connection within this process. The core gets the message in
    /// [`highwater_port::Service::on_adopted`]. The connection takes a place with `Outbox::logged_in`.
    ///
    /// # Errors
    /// There are no descriptors, or too many messages wait.
    pub fn connect(
        &self,
        to: CoreId,
        info: ConnectionInfo,
        frame_bytes_max: usize,
        message: M,
    ) -> io::Result<UnixStream> {
        let (near, far) = UnixStream::pair()?;
        self.post(
            to,
            message,
            Some(Socket::new(far.into(), info, frame_bytes_max)),
        )
        .map_err(|_| io::ErrorKind::ResourceBusy)?;
        Ok(near)
    }

    fn post(&self, to: CoreId, message: M, socket: Option<Socket>) -> Result<(), OutsideFull<M>> {
        let Some((mail, doorbell)) = self.cores.get(usize::from(to.0)) else {
            return Err(OutsideFull(message));
        };
        let mut list = mail.list();
        if list.len() >= OUTSIDE_MESSAGES_MAX {
            return Err(OutsideFull(message));
        }
        list.push_back((message, socket));
        drop(list);
        doorbell.set_control(CONTROL_OUTSIDE);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_list_gives_the_message_back() {
        let mail = Arc::new(OutsideMail::default());
        let doorbell = Arc::new(Doorbell::new().expect("an eventfd"));
        let post = OutsidePost::new(vec![(Arc::clone(&mail), Arc::clone(&doorbell))]);
        for number in 0..OUTSIDE_MESSAGES_MAX {
            assert!(post.send(CoreId(0), number).is_ok());
        }
        assert!(matches!(post.send(CoreId(0), 7), Err(OutsideFull(7))));
        assert!(matches!(post.send(CoreId(1), 8), Err(OutsideFull(8))));
        assert_ne!(doorbell.take_control() & CONTROL_OUTSIDE, 0);
        let taken: Vec<usize> = std::iter::from_fn(|| mail.take().map(|it| it.0)).collect();
        assert_eq!(taken, (0..OUTSIDE_MESSAGES_MAX).collect::<Vec<_>>());
    }
}
