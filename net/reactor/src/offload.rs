//! Threads for handshakes, password hashes and token signatures, which would stall a core.
//!
//! The queues need no limit of their own: a pending login has one job at most, and counts as a connection
//! until that has ended. The service bounds its own jobs.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::mpsc::{Receiver, Sender, channel, sync_channel};
use std::sync::{Arc, Mutex};

use highwater_port::ConnectionClass;

use crate::mailbox::{CONTROL_OFFLOADED, Doorbell};
use crate::signal::Signal;

const CORES_PER_THREAD: usize = 4;

type Job = Box<dyn FnOnce() + Send>;

/// The threads of the process. Peers have their own, so that clients cannot delay them.
#[derive(Clone)]
pub(crate) struct Pools {
    clients: Sender<Job>,
    peers: Sender<Job>,
}

/// Under SCHED_BATCH, waking this thread does not preempt a core.
pub fn lower_priority() {
    // SAFETY: all zeros is a valid parameter, which lives for the call. 0 names the calling thread.
    unsafe {
        let parameter: libc::sched_param = std::mem::zeroed();
        libc::pthread_setschedparam(libc::pthread_self(), libc::SCHED_BATCH, &parameter);
        libc::setpriority(libc::PRIO_PROCESS, 0, 10);
    }
}

fn start_pool(name: &str, threads: usize, prepare: fn()) -> io::Result<Sender<Job>> {
    let (sender, receiver) = channel::<Job>();
    let jobs = Arc::new(Mutex::new(receiver));
    for _ in 0..threads {
        let jobs = Arc::clone(&jobs);
        std::thread::Builder::new()
            .name(name.into())
            .spawn(move || {
                prepare();
                std::iter::from_fn(|| jobs.lock().ok()?.recv().ok()).for_each(|job| job());
            })?;
    }
    Ok(sender)
}

impl Pools {
    /// For the main thread: a core's threads would inherit its pinning. An open node has none.
    pub fn start(config: &crate::ReactorConfig) -> io::Result<Pools> {
        let for_clients = if config.security.listeners.is_empty() {
            0
        } else {
            config.cores.div_ceil(CORES_PER_THREAD)
        };
        Ok(Pools {
            clients: start_pool("login", for_clients, lower_priority)?,
            peers: start_pool("peer-login", config.security.peers.is_some().into(), || {})?,
        })
    }
}

/// One core's access to the threads.
pub(crate) struct Offload {
    pools: Pools,
    doorbell: Arc<Doorbell>,
    last_ticket: Cell<u64>,
    waiting: RefCell<BTreeMap<u64, Rc<Signal>>>,
    finished: (Sender<u64>, Receiver<u64>),
}

impl Offload {
    pub fn new(pools: Pools, doorbell: Arc<Doorbell>) -> Offload {
        Offload {
            pools,
            doorbell,
            last_ticket: Cell::new(0),
            waiting: RefCell::default(),
            finished: channel(),
        }
    }

    /// Waits for the result of `work`.
    pub async fn run<T: Send + 'static>(
        &self,
        class: ConnectionClass,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let (ticket, signal) = (
            self.last_ticket.replace(self.last_ticket.get() + 1),
            Rc::<Signal>::default(),
        );
        self.waiting.borrow_mut().insert(ticket, Rc::clone(&signal));
        let ((reply, result), finished, doorbell) = (
            sync_channel(1),
            self.finished.0.clone(),
            Arc::clone(&self.doorbell),
        );
        let pool = if class == ConnectionClass::Peer {
            &self.pools.peers
        } else {
            &self.pools.clients
        };
        let job = Box::new(move || {
            // The core may have stopped.
            let _ = (reply.send(work()), finished.send(ticket));
            doorbell.set_control(CONTROL_OFFLOADED);
        });
        pool.send(job)
            .expect("a node with logins has threads for them");
        signal.wait().await;
        result.try_recv().expect("the result precedes the ticket")
    }

    /// Wakes the tasks whose results have arrived.
    pub fn wake(&self) {
        self.finished
            .1
            .try_iter()
            .filter_map(|it| self.waiting.borrow_mut().remove(&it))
            .for_each(|it| it.set());
    }
}
