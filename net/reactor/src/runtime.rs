//! Starts one pinned thread per core, waits for signals, stops them.

use highwater_base::mutants::mutant;
use std::io::{self, ErrorKind, Write};
use std::mem::ManuallyDrop;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use highwater_base::CoreId;
use highwater_base::buffer::memory::install_arena;
use highwater_port::{Service, UserSignal};

use crate::addresses::{HeldAddresses, OpenSockets};
use crate::arena::{self, CoreArena, FreshPages};
use crate::blocking::{self, BlockingHandle};
use crate::config::{Deal, ReactorConfig};
use crate::core_state::{Core, Shared};
use crate::file_threads::FileThreads;
use crate::mailbox::{
    Arrival, CONTROL_COMPLETED, CONTROL_COUNTERS, CONTROL_OFFLOADED, CONTROL_OUTSIDE, CONTROL_ROOM,
    CONTROL_SHUTDOWN, Doorbell, Envelope,
};
use crate::offload::Pools;
use crate::outside::{OutsideMail, OutsidePost};
use crate::reader::{self, Origin};
use crate::readiness::{self, BellReader};
use crate::rings::{Inbox, Post, mailboxes};
use crate::{
    admission, datagrams, descriptors, disk, driver, gauges, handshake, idle, listener, pinning,
    signal, slices, stalls, timer, turn,
};

/// Mail taken before the turn ends and other tasks run: a core that is sent more than it can do
/// must still get to answering.
pub(crate) const ENVELOPES_IN_A_ROW_MAX: usize = 1024;
/// How long a stopping core waits for answers to leave.
const LINGER: Duration = Duration::from_secs(1);

/// Why all cores have stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// A signal has asked for it.
    ForGood,
    /// Only a service has, with `Outbox::start_again`. The caller starts the next process.
    ToStartAgain,
}

/// Why the reactor could not run.
#[derive(Debug, thiserror::Error)]
pub enum ReactorError {
    /// A service could not be made.
    #[error("{0}")]
    Service(String),
    /// An address could not be bound.
    #[error("cannot listen on {address}: {error}{}", remedy(error))]
    Listen {
        address: SocketAddr,
        error: io::Error,
    },
    /// A system resource is missing.
    #[error("{what}: {error}")]
    System {
        what: &'static str,
        error: io::Error,
    },
    /// A core ended though it should not.
    #[error("core {0} ended unexpectedly")]
    CoreEnded(usize),
}

/// What may help against an address that cannot be bound.
fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::AddrInUse => "; another process uses the port (`ss -ltunp` names it)",
        ErrorKind::AddrNotAvailable => "; no interface of this machine has that address",
        ErrorKind::PermissionDenied => "; ports below 1024 need CAP_NET_BIND_SERVICE",
        _ => "",
    }
}

fn system(what: &'static str) -> impl Fn(io::Error) -> ReactorError {
    move |error| ReactorError::System { what, error }
}

/// The receiving end of one core, and what comes from outside.
struct Letterbox<M> {
    inbox: Inbox<Envelope<M>>,
    outside: Arc<OutsideMail<M>>,
}

/// What a core's thread is started with.
struct Seed<M> {
    id: CoreId,
    config: ReactorConfig,
    post: Post<Envelope<M>>,
    letterbox: Letterbox<M>,
    helpers: (BlockingHandle, Pools),
    shared: (Shared, FreshPages),
    made: Sender<Result<(), String>>,
    go: Receiver<OpenSockets>,
    accepting: Sender<()>,
    ended: Arc<Doorbell>,
}

/// Every core has its service. When one has none, the others end because their gates are dropped.
fn wait_until_made(made: &Receiver<Result<(), String>>, cores: usize) -> Result<(), ReactorError> {
    for _ in 0..cores {
        match made.recv() {
            Ok(made) => made.map_err(ReactorError::Service)?,
            Err(_) => return Err(ReactorError::CoreEnded(0)),
        }
    }
    Ok(())
}

/// Runs until SIGTERM, SIGINT or SIGHUP has been obeyed by every core, or a service starts again.
///
/// `make` builds each core's service on that core's thread; it may block. `ready` is called once
/// every core runs and every address accepts that does not wait for a service, with the addresses in the
/// order in which they were bound and a way to write to the cores from other threads.
///
/// # Errors
/// A service that could not be made, an address that is taken, a missing system resource.
pub fn run<S: Service>(
    config: ReactorConfig,
    addresses: HeldAddresses,
    make: impl Fn(CoreId) -> Result<S, String> + Send + Sync + 'static,
    ready: impl FnOnce(&[SocketAddr], OutsidePost<S::Message>) + Send,
) -> Result<Ending, ReactorError> {
    let config = descriptors::fit(config, descriptors::raise_limit());
    abort_on_panic();
    let signals = SignalFd::new().map_err(system("signalfd"))?;
    let ended = Arc::new(Doorbell::new().map_err(system("eventfd"))?);
    let helpers = blocking::start(&config).map_err(system("starting the disk helper"))?;
    let pools = Pools::start(&config).map_err(system("starting the login threads"))?;
    let boxes = mailboxes(config.cores).map_err(system("eventfd"))?;
    let arenas = arena::start(&config).map_err(system("starting the arenas"))?;
    let doorbells = Vec::from_iter(boxes.iter().map(|it| Arc::clone(&it.1.doorbell)));
    let outside: Vec<Arc<OutsideMail<S::Message>>> =
        (0..config.cores).map(|_| Arc::default()).collect();
    let post = outside.iter().cloned().zip(doorbells.iter().cloned());
    let outside_post = OutsidePost::new(post.collect());
    let shared = Shared::new(&config);
    let make = Arc::new(make);
    let (made, made_results) = channel();
    let (accepting, accepting_signals) = channel();
    let mut gates = Vec::new();
    let mut threads = Vec::new();
    for (index, ((post, inbox), arena)) in boxes.into_iter().zip(arenas).enumerate() {
        let (gate, go) = channel();
        gates.push(gate);
        let blocking = BlockingHandle {
            helpers: helpers.clone(),
            doorbell: Arc::clone(&inbox.doorbell),
        };
        let seed = Seed {
            id: CoreId(index as u16),
            config: config.clone(),
            post,
            letterbox: Letterbox {
                inbox,
                outside: Arc::clone(&outside[index]),
            },
            helpers: (blocking, pools.clone()),
            shared: (shared.clone(), arena.fresh_pages()),
            made: made.clone(),
            go,
            accepting: accepting.clone(),
            ended: Arc::clone(&ended),
        };
        let make = Arc::clone(&make);
        let thread = std::thread::Builder::new()
            .name(format!("core-{index}"))
            .spawn(move || core_thread(seed, arena, &*make))
            .map_err(system("starting a core"))?;
        threads.push(thread);
    }
    drop((made, accepting, helpers));
    wait_until_made(&made_results, config.cores)?;
    let addresses = open_gates(config.cores, addresses, gates)?;
    for _ in 0..config.cores {
        accepting_signals
            .recv()
            .map_err(|_| ReactorError::CoreEnded(0))?;
    }
    ready(&addresses, outside_post);
    let ending = obey_signals(&signals, &ended, &doorbells, config.cores)?;
    for (index, thread) in threads.into_iter().enumerate() {
        thread.join().map_err(|_| ReactorError::CoreEnded(index))?;
    }
    Ok(ending)
}

/// Listens, and gives each socket to the core that accepts on it or receives from it.
fn open_gates(
    cores: usize,
    addresses: HeldAddresses,
    gates: Vec<Sender<OpenSockets>>,
) -> Result<Vec<SocketAddr>, ReactorError> {
    let open = addresses.listen()?;
    let listeners = open.listeners.iter();
    let addresses = listeners.map(|bound| bound.config.address).collect();
    let mut per_core: Vec<OpenSockets> = (0..cores).map(|_| OpenSockets::default()).collect();
    per_core[0].datagrams = open.datagrams;
    for bound in open.listeners {
        let core = match bound.config.deal {
            Deal::RoundRobin => 0,
            Deal::Own(core) => core.0 as usize % cores,
        };
        per_core[core].listeners.push(bound);
    }
    for (gate, sockets) in gates.into_iter().zip(per_core) {
        // A core that is gone is found when it should accept.
        let _ = gate.send(sockets);
    }
    Ok(addresses)
}

fn core_thread<S: Service>(
    seed: Seed<S::Message>,
    arena: CoreArena,
    make: &dyn Fn(CoreId) -> Result<S, String>,
) {
    if seed.config.pin {
        pinning::pin(&seed.config, seed.id.0.into());
    }
    pinning::shorten_time_slice();
    install_arena(Box::new(arena));
    let runtime = start_runtime(&seed.config, seed.id);
    // A service lives as long as the process. Freeing its state would only delay the exit.
    let make = || make(seed.id).map(ManuallyDrop::new);
    let (mut runtime, service) = match runtime.and_then(|it| Ok((it, make()?))) {
        Ok(made) => made,
        Err(error) => {
            let _ = seed.made.send(Err(error));
            return;
        }
    };
    let _ = seed.made.send(Ok(()));
    let Ok(sockets) = seed.go.recv() else {
        // Another core could not start, or an address is taken: `run` reports it.
        return;
    };
    let ended = Arc::clone(&seed.ended);
    runtime.block_on(serve(seed, service, sockets));
    ended.count_one();
}

/// With the core's helper threads, and the task that stands in for a ring if it has none.
fn start_runtime(config: &ReactorConfig, id: CoreId) -> Result<driver::Runtime, String> {
    let mut runtime = driver::start(config.io_driver, config.cores)?;
    let started = runtime.block_on(async {
        if driver::is_epoll() {
            let bell = Doorbell::new()?;
            let reader = readiness::register(bell.reader()?)?;
            monoio::spawn(readiness::wake_suspended(bell, reader));
        }
        FileThreads::start(id, pinning::file_cpus(config, id.0.into()))
    });
    started.map_err(|error| format!("cannot start the helpers of core {id}: {error}"))?;
    Ok(runtime)
}

async fn serve<S: Service>(seed: Seed<S::Message>, service: ManuallyDrop<S>, sockets: OpenSockets) {
    let config = Rc::new(seed.config);
    let core = Rc::new(Core::new(
        seed.id,
        config,
        service,
        seed.post,
        seed.helpers,
        seed.shared,
        sockets.datagrams,
    ));
    disk::start(&core);
    monoio::spawn(signal::wake_yielded());
    monoio::spawn(turn::run(Rc::clone(&core)));
    monoio::spawn(slices::run_jobs(Rc::clone(&core)));
    monoio::spawn(timer::run(Rc::clone(&core)));
    monoio::spawn(idle::run(Rc::clone(&core)));
    monoio::spawn(crate::revocations::run(Rc::clone(&core)));
    monoio::spawn(stalls::run(Rc::clone(&core)));
    monoio::spawn(crate::splice::release_idle(Rc::clone(&core)));
    core.step(|service, now, out| service.on_start(now, out));
    // What the service wants of them is carried out when its first turn ends, behind this.
    for bound in sockets.listeners {
        if bound.config.waits_for_service {
            core.waiting_listeners.borrow_mut().push(bound);
        } else {
            monoio::spawn(listener::run(Rc::clone(&core), bound));
        }
    }
    monoio::spawn(datagrams::run(Rc::clone(&core)));
    monoio::spawn(read_mail(Rc::clone(&core), seed.letterbox));
    let _ = seed.accepting.send(());
    core.stop.wait().await;
    linger(&core).await;
}

/// Gives answers that are still queued a moment to leave.
async fn linger<S: Service>(core: &Rc<Core<S>>) {
    let all_sent = async {
        loop {
            let queued = core
                .connections
                .borrow()
                .values()
                .any(|connection| connection.queued_bytes.get() > 0);
            if !queued {
                return;
            }
            monoio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let _ = monoio::time::timeout(LINGER, all_sent).await;
    for connection in core.connections.borrow().values() {
        connection.shut_down();
    }
}

/// Takes mail, completions of the disk helper and what the main thread wants of the core.
async fn read_mail<S: Service>(core: Rc<Core<S>>, letterbox: Letterbox<S::Message>) {
    let Letterbox { mut inbox, outside } = letterbox;
    let mut bell = BellReader::new(&inbox.doorbell).expect("a descriptor for the doorbell");
    let mut completions = Vec::new();
    loop {
        let mut busy = false;
        for _ in 0..ENVELOPES_IN_A_ROW_MAX {
            let Some((from, envelope)) = inbox.receive() else {
                break;
            };
            busy = true;
            receive(&core, from, envelope);
        }
        let control = inbox.doorbell.take_control();
        if control & CONTROL_COMPLETED != 0 {
            inbox.doorbell.take_completions(&mut completions);
            for completion in completions.drain(..) {
                core.step(|service, now, out| service.on_disk(now, completion, out));
            }
        }
        if control & CONTROL_ROOM != 0 {
            core.post.borrow_mut().flush();
        }
        if control & CONTROL_COUNTERS != 0 {
            let gauges = gauges::read(&core, &inbox);
            core.step(|service, now, out| {
                service.on_signal(now, &gauges, UserSignal::Counters, out);
            });
        }
        if control & CONTROL_OFFLOADED != 0 {
            core.offload.wake();
        }
        if control & CONTROL_OUTSIDE != 0 {
            while let Some((message, socket)) = outside.take() {
                if let Some(mut socket) = socket {
                    if admission::register(&core, &mut socket) {
                        reader::start(&core, socket, &[], Origin::HandedOver { message });
                    }
                    continue;
                }
                let gauges = gauges::read(&core, &inbox);
                core.step(|service, now, out| service.on_outside(now, &gauges, message, out));
            }
        }
        if control & CONTROL_SHUTDOWN != 0 && !core.shutting_down.replace(true) {
            core.step(|service, now, out| service.on_shutdown(now, out));
        }
        if busy || control != 0 {
            // Others first: what arrives meanwhile is taken in the next round.
            signal::yield_now().await;
            continue;
        }
        inbox.doorbell.prepare_to_wait();
        if !inbox.is_empty() || inbox.doorbell.has_work() {
            inbox.doorbell.awake();
            continue;
        }
        bell.wait().await;
        inbox.doorbell.awake();
    }
}

fn receive<S: Service>(core: &Rc<Core<S>>, from: CoreId, envelope: Envelope<S::Message>) {
    match envelope {
        Envelope::Message(message) => {
            core.step(|service, now, out| service.on_message(now, from, message, out));
        }
        Envelope::Accepted(socket) => handshake::accept(core, *socket),
        Envelope::Displaced(id, limit) => admission::displace(core, id, *limit),
        Envelope::Arrival(arrival) => {
            let Arrival {
                socket,
                unread,
                message,
            } = *arrival;
            reader::start(core, socket, &unread, Origin::HandedOver { message });
        }
    }
}

/// A panic of any thread ends the process: what a restart recovers is tested, a node that has lost
/// one of its threads is not.
fn abort_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        if mutant("R08") {
            return;
        }
        std::process::abort();
    }));
}

/// Blocks the signals that [`run`] obeys in this thread and those it starts from now on: a host
/// that starts threads of its own before `run` calls it first, or a signal would end the process
/// there. What arrives meanwhile waits for `run`.
pub fn hold_signals() {
    let set = obeyed_signals();
    // SAFETY: the set lives for the call.
    unsafe {
        libc::pthread_sigmask(libc::SIG_BLOCK, &set, std::ptr::null_mut());
        // A peer that is gone, and a file beyond the process's limit (ulimit -f), are errors of the
        // write: whoever writes decides.
        libc::signal(libc::SIGPIPE, libc::SIG_IGN);
        libc::signal(libc::SIGXFSZ, libc::SIG_IGN);
    }
}

/// Between [`hold_signals`] and [`run`]: waits up to `timeout`, and returns whether a signal has asked the
/// process to stop.
#[must_use]
pub fn wait_for_stop(timeout: std::time::Duration) -> bool {
    let timeout = libc::timespec {
        tv_sec: timeout.as_secs() as _,
        tv_nsec: timeout.subsec_nanos().into(),
    };
    // SAFETY: the set and the timeout live for the call.
    let signal = unsafe { libc::sigtimedwait(&obeyed_signals(), std::ptr::null_mut(), &timeout) };
    signal > 0 && signal != libc::SIGUSR1
}

/// Has all cores stop, with [`Ending::ToStartAgain`]. The main thread hears of it as of every other stop.
pub(crate) fn start_again() {
    // SAFETY: no memory is involved.
    unsafe { libc::kill(libc::getpid(), libc::SIGRTMIN()) };
}

fn obeyed_signals() -> libc::sigset_t {
    let mut signals = vec![libc::SIGTERM, libc::SIGINT, libc::SIGUSR1, libc::SIGRTMIN()];
    // A terminal that closes and some supervisors stop with SIGHUP; `nohup` has it ignored.
    if !is_ignored(libc::SIGHUP) {
        signals.push(libc::SIGHUP);
    }
    // SAFETY: the set is initialised by sigemptyset before it is used.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        for signal in signals {
            libc::sigaddset(&mut set, signal);
        }
        set
    }
}

/// Whether whoever started the process has it ignore a signal.
fn is_ignored(signal: libc::c_int) -> bool {
    // SAFETY: the struct lives for the call, which only reads the disposition.
    unsafe {
        let mut now: libc::sigaction = std::mem::zeroed();
        let read = libc::sigaction(signal, std::ptr::null(), &mut now);
        read == 0 && now.sa_sigaction == libc::SIG_IGN
    }
}

/// The obeyed signals as a descriptor; they are blocked in every thread started afterwards.
struct SignalFd(std::os::fd::OwnedFd);

impl SignalFd {
    fn new() -> io::Result<SignalFd> {
        use std::os::fd::FromRawFd;
        hold_signals();
        let set = obeyed_signals();
        // SAFETY: the set lives for the call; descriptors are checked.
        unsafe {
            let fd = libc::signalfd(-1, &set, libc::SFD_CLOEXEC);
            if fd < 0 {
                return Err(io::Error::last_os_error());
            }
            Ok(SignalFd(std::os::fd::OwnedFd::from_raw_fd(fd)))
        }
    }

    fn read(&self) -> io::Result<i32> {
        use std::os::fd::AsRawFd;
        // SAFETY: the struct lives for the call and has the size given.
        unsafe {
            let mut info: libc::signalfd_siginfo = std::mem::zeroed();
            let size = size_of::<libc::signalfd_siginfo>();
            let read = libc::read(self.0.as_raw_fd(), (&raw mut info).cast(), size);
            if read != size as isize {
                return Err(io::Error::last_os_error());
            }
            Ok(info.ssi_signo as i32)
        }
    }
}

/// Passes signals on to the cores until all of them have ended.
fn obey_signals(
    signals: &SignalFd,
    ended: &Doorbell,
    doorbells: &[Arc<Doorbell>],
    cores: usize,
) -> Result<Ending, ReactorError> {
    use std::os::fd::AsRawFd;
    let bell = ended
        .reader()
        .map_err(system("the doorbell of ended cores"))?;
    let mut left = cores;
    let mut ending = None;
    while left > 0 {
        let mut polled = [
            libc::pollfd {
                fd: signals.0.as_raw_fd(),
                events: libc::POLLIN,
                revents: 0,
            },
            libc::pollfd {
                fd: bell.as_raw_fd(),
                events: libc::POLLIN,
                revents: 0,
            },
        ];
        // SAFETY: the array lives for the call.
        if unsafe { libc::poll(polled.as_mut_ptr(), 2, -1) } < 0 {
            continue;
        }
        if polled[1].revents != 0 {
            let mut count = 0u64;
            // SAFETY: reads the eight bytes of `count`.
            unsafe { libc::read(bell.as_raw_fd(), (&raw mut count).cast(), 8) };
            left = left.saturating_sub(count as usize);
            continue;
        }
        match signals.read().map_err(system("reading a signal"))? {
            libc::SIGUSR1 => {
                doorbells
                    .iter()
                    .for_each(|bell| bell.set_control(CONTROL_COUNTERS));
            }
            libc::SIGINT if ending == Some(Ending::ForGood) => {
                // eprintln! would panic where nobody reads.
                let _ = io::stderr()
                    .write_all(b"highwater: interrupted again: stopping without a clean end\n");
                std::process::exit(130);
            }
            signal => {
                ending = match signal == libc::SIGRTMIN() {
                    true => ending.or(Some(Ending::ToStartAgain)),
                    false => Some(Ending::ForGood),
                };
                doorbells
                    .iter()
                    .for_each(|bell| bell.set_control(CONTROL_SHUTDOWN));
            }
        }
    }
    Ok(ending.unwrap_or(Ending::ForGood))
}
