//! The runtime of all clients in virtual time: tasks of one thread, timers, and connections whose bytes the
//! world carries.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use highwater_base::Now;
use highwater_client::driver::{Clock, Reader, Runtime, Transfer, Writer};
use highwater_port::ConnectionId;
use highwater_sim_machines::network::Arrival;

/// See the module.
#[derive(Clone, Copy, Debug)]
pub struct Lan;

type Future_ = Pin<Box<dyn Future<Output = ()>>>;

/// Set when the task is to be polled.
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
        IS_ANY_WOKEN.set(true);
    }
}

struct Task {
    future: Future_,
    flag: Arc<Flag>,
}

/// What a client wants of the network.
#[derive(Debug)]
pub enum Wanted {
    Connect(SocketAddr, u64),
    Send(ConnectionId, Vec<u8>),
    Close(ConnectionId),
}

#[derive(Default)]
struct Stream {
    received: Vec<u8>,
    is_closed: bool,
    reader: Option<Waker>,
}

#[derive(Default)]
struct Dial {
    ended: Option<io::Result<ConnectionId>>,
    waker: Option<Waker>,
}

#[derive(Default)]
struct State {
    now: Now,
    next: u64,
    spawned: Vec<Task>,
    timers: BTreeMap<(u64, u64), Waker>,
    dials: BTreeMap<u64, Dial>,
    streams: BTreeMap<ConnectionId, Stream>,
    wanted: Vec<Wanted>,
}

thread_local! {
    static STATE: RefCell<State> = RefCell::default();
    /// Some task is to be polled: after most events none is.
    static IS_ANY_WOKEN: Cell<bool> = const { Cell::new(false) };
    /// Nothing is woken or closed any more.
    static IS_OVER: Cell<bool> = const { Cell::new(false) };
}

fn with<T>(act: impl FnOnce(&mut State) -> T) -> T {
    STATE.with_borrow_mut(act)
}

/// The tasks of all clients of a run.
#[derive(Default)]
pub struct Tasks(Vec<Task>);

impl Drop for Tasks {
    fn drop(&mut self) {
        IS_OVER.set(true);
        self.0.clear();
        let spawned = with(|state| std::mem::take(&mut state.spawned));
        drop(spawned);
        let state = STATE.take();
        drop(state);
        IS_OVER.set(false);
    }
}

impl Tasks {
    /// Runs what can go on at this moment: what clients want of the network.
    pub fn run(&mut self, now: Now) -> Vec<Wanted> {
        with(|state| state.now = now);
        while let Some(waker) = take_due_timer(now) {
            waker.wake();
        }
        while IS_ANY_WOKEN.take() {
            self.0
                .extend(with(|state| std::mem::take(&mut state.spawned)));
            self.0.retain_mut(|task| {
                if !task.flag.0.load(Ordering::Relaxed) {
                    return true;
                }
                task.flag.0.store(false, Ordering::Relaxed);
                let waker = Waker::from(Arc::clone(&task.flag));
                let polled = task.future.as_mut().poll(&mut Context::from_waker(&waker));
                polled.is_pending()
            });
        }
        with(|state| std::mem::take(&mut state.wanted))
    }

    /// When the next timer is due.
    pub fn next_ns(&self) -> Option<u64> {
        with(|state| state.timers.keys().next().map(|key| key.0))
    }

    /// Something has arrived for a client.
    pub fn arrive(&self, arrival: Arrival) {
        let waker = with(|state| match arrival {
            Arrival::Accepted(_)
            | Arrival::Datagram(..)
            | Arrival::Resolved(..)
            | Arrival::Drained(_) => {
                unreachable!("clients do not listen, and their bandwidth has no limit")
            }
            Arrival::Dialled(ticket, dialled) => {
                let ended = dialled.map_err(|error| io::Error::other(error.to_string()));
                if let Ok(id) = &ended {
                    state.streams.insert(*id, Stream::default());
                }
                let Some(dial) = state.dials.get_mut(&ticket) else {
                    // Nobody waits for it any more.
                    if let Ok(id) = ended {
                        state.streams.remove(&id);
                        state.wanted.push(Wanted::Close(id));
                    }
                    return None;
                };
                dial.ended = Some(ended);
                dial.waker.take()
            }
            Arrival::Bytes(id, bytes) => {
                let stream = state.streams.get_mut(&id)?;
                stream.received.extend_from_slice(&bytes);
                stream.reader.take()
            }
            Arrival::Closed(id) => {
                let stream = state.streams.get_mut(&id)?;
                stream.is_closed = true;
                stream.reader.take()
            }
        });
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

fn take_due_timer(now: Now) -> Option<Waker> {
    with(|state| {
        let first = state.timers.first_entry()?;
        now.reached(first.key().0).then(|| first.remove())
    })
}

/// Both halves of a connection; it is closed when they are gone.
struct Open(ConnectionId);

impl Drop for Open {
    fn drop(&mut self) {
        if !IS_OVER.get() {
            with(|state| {
                state.streams.remove(&self.0);
                state.wanted.push(Wanted::Close(self.0));
            });
        }
    }
}

/// One direction of a connection.
pub struct Half(Rc<Open>);

impl Half {
    /// Sends bytes without waiting.
    pub fn send(&self, bytes: Vec<u8>) {
        with(|state| state.wanted.push(Wanted::Send(self.0.0, bytes)));
    }

    /// Takes all bytes that have arrived; `None` once the connection has ended.
    pub fn poll_bytes(&self, context: &Context<'_>) -> Poll<Option<Vec<u8>>> {
        with(|state| {
            let stream = state.streams.get_mut(&self.0.0);
            let stream = stream.expect("it is open while it is read");
            if stream.received.is_empty() && !stream.is_closed {
                stream.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(Some(std::mem::take(&mut stream.received)).filter(|it| !it.is_empty()))
        })
    }
}

/// Ends waiting for a dial.
struct Ticket(u64);

impl Drop for Ticket {
    fn drop(&mut self) {
        if !IS_OVER.get() {
            with(|state| state.dials.remove(&self.0));
        }
    }
}

impl Runtime for Lan {
    type Reader = Half;
    type Writer = Half;

    fn unique_bits() -> u64 {
        with(|state| {
            state.next += 1;
            state.next
        })
    }

    async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
        let address = address.parse().map_err(io::Error::other)?;
        Ok(vec![address])
    }

    async fn connect(address: SocketAddr) -> io::Result<(Half, Half)> {
        let ticket = with(|state| {
            state.next += 1;
            state.dials.insert(state.next, Dial::default());
            state.wanted.push(Wanted::Connect(address, state.next));
            Ticket(state.next)
        });
        let id = poll_fn(|context| {
            with(|state| {
                let dial = state.dials.get_mut(&ticket.0);
                let dial = dial.expect("it is waited for");
                match dial.ended.take() {
                    Some(ended) => Poll::Ready(ended),
                    None => {
                        dial.waker = Some(context.waker().clone());
                        Poll::Pending
                    }
                }
            })
        });
        let open = Rc::new(Open(id.await?));
        Ok((Half(Rc::clone(&open)), Half(open)))
    }

    fn spawn(task: impl Future<Output = ()> + 'static) {
        let task = Task {
            future: Box::pin(task),
            flag: Arc::new(Flag(AtomicBool::new(true))),
        };
        with(|state| state.spawned.push(task));
        IS_ANY_WOKEN.set(true);
    }

    async fn sleep(duration: Duration) {
        let until_ns = with(|state| state.now.monotonic_ns + duration.as_nanos() as u64);
        let mut timer: Option<(u64, u64)> = None;
        poll_fn(|context| {
            with(|state| {
                if let Some(timer) = timer {
                    state.timers.remove(&timer);
                }
                if state.now.reached(until_ns) {
                    return Poll::Ready(());
                }
                state.next += 1;
                timer = Some((until_ns, state.next));
                state
                    .timers
                    .insert((until_ns, state.next), context.waker().clone());
                Poll::Pending
            })
        })
        .await;
    }

    fn clock() -> Clock {
        Clock::Told(|| with(|state| state.now))
    }

    async fn timeout<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
        let (mut future, mut late) = (pin!(future), pin!(Lan::sleep(limit)));
        poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending => late.as_mut().poll(context).map(|()| None),
        })
        .await
    }
}

impl Reader for Half {
    async fn read(
        &mut self,
        mut buffer: Vec<u8>,
        ended: impl Future<Output = ()>,
    ) -> Transfer<usize, Vec<u8>> {
        let mut ended = pin!(ended);
        let count = poll_fn(|context| {
            if ended.as_mut().poll(context).is_ready() {
                return Poll::Ready(None);
            }
            with(|state| {
                let stream = state.streams.get_mut(&self.0.0);
                let stream = stream.expect("it is open while it is read");
                let count = stream.received.len().min(buffer.capacity() - buffer.len());
                if count == 0 && !stream.is_closed {
                    stream.reader = Some(context.waker().clone());
                    return Poll::Pending;
                }
                buffer.extend(stream.received.drain(..count));
                Poll::Ready(Some(count))
            })
        });
        let count = count.await?;
        Some((Ok(count), buffer))
    }
}

impl Writer for Half {
    async fn write_all(
        &mut self,
        buffer: Vec<u8>,
        _: impl Future<Output = ()>,
    ) -> Transfer<(), Vec<u8>> {
        self.send(buffer.clone());
        Some((Ok(()), buffer))
    }
}
