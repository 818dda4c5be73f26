//! See the crate: machines, and the time that passes on them.

mod commands;
mod faults;

use std::cell::Cell;
use std::collections::BTreeMap;

use highwater_base::disk::{DiskOperation, DiskRequest};
use highwater_base::prng::Prng;
use highwater_base::{CoreId, Now};
use highwater_port::{
    CloseKind, CloseReason, ConnectionClass, ConnectionId, ConnectionInfo, Input, MemoryHost,
    Outbox, Service,
};
use highwater_sim_disk::SimDisk;

use crate::clock::Clock;
use crate::network::{Arrival, Network};
use crate::queue::Queue;

const MS: u64 = 1_000_000;
/// The wall clock in the beginning.
const WALL_MS: i64 = 1_700_000_000_000;
/// Shortest and longest way of a message between cores.
const MAIL_NS: (u64, u64) = (500, 20_000);
/// A core that something has arrived for runs within this time.
const WAKE_NS: u64 = 10_000;

/// A core whose timer is due so many times in a row does not do what it is for. A sweep over hundreds
/// of logs, one per turn, keeps it due for as many turns.
const TURNS_DUE_MAX: u32 = 1_000;

/// A core of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub machine: usize,
    pub core: CoreId,
}

thread_local! {
    static LAST_TURN: Cell<Option<(u64, Place)>> = const { Cell::new(None) };
}

/// The true time and the core of the latest turn or start on this thread, to label log lines with.
#[must_use]
pub fn last_turn() -> Option<(u64, Place)> {
    LAST_TURN.get()
}

struct Core<S: Service> {
    host: MemoryHost<S>,
    /// The moment of its next turn.
    turn_at_ns: Option<u64>,
    /// Turns in a row after which its timer was due again.
    turns_due: u32,
    has_stopped: bool,
    /// It alone does nothing before this moment.
    stands_still_until_ns: u64,
    /// Units of work that have arrived for its next turn.
    work: u64,
    /// Its last turn ends at this moment.
    busy_until_ns: u64,
}

struct Process<S: Service> {
    cores: Vec<Core<S>>,
    queue: Queue,
    is_stopping: bool,
    /// It has reported that it is ready for clients.
    is_ready: bool,
    /// When the last message from one core to another arrives.
    mail_at_ns: BTreeMap<(CoreId, CoreId), u64>,
}

struct Machine<S: Service> {
    disk: SimDisk,
    clock: Clock,
    /// Its disk ends no request before this moment.
    disk_stalls_until_ns: u64,
    /// What its drive adds to each request that changes anything, in all its processes.
    write_delay_ns: u64,
    process: Option<Process<S>>,
    /// Its process does nothing before this moment.
    stands_still_until_ns: u64,
    /// How long a unit of work takes in a turn.
    work_ns: u64,
    usage: Usage,
}

/// What the processes of a machine have done so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub turns: u64,
    /// Inputs, outputs and requests to the disk. A KiB of input counts as one more.
    pub work: u64,
    /// Writes to connections. One takes all messages of a turn.
    pub sends: u64,
    pub sent_bytes: u64,
}

/// An event and its machine.
struct Planned<M> {
    machine: usize,
    event: Event<M>,
}

enum Event<M> {
    Turn(CoreId),
    Disk(u64),
    Mail(CoreId, CoreId, Box<M>),
}

/// See the crate.
pub struct Machines<S: Service> {
    now: Now,
    prng: Prng,
    machines: Vec<Machine<S>>,
    pub network: Network,
    /// By their moments. Those of one moment happen in the order in which they were planned.
    events: BTreeMap<(u64, u64), Planned<S::Message>>,
    next: u64,
    /// What has arrived for guests.
    for_guests: Vec<Arrival>,
    /// What has arrived for the machines that the host has entered here, which run no service yet.
    pub inboxes: BTreeMap<usize, Vec<Arrival>>,
    /// The machines whose processes have stopped, and are to be started again.
    pub ended: Vec<usize>,
    /// The machines whose processes have exited after an I/O error, and the message.
    pub exited: Vec<(usize, String)>,
    /// The machines that run on a foreign disk: their processes exit when the controller rejects them.
    pub may_be_rejected: Vec<usize>,
    /// Whether a service may close a connection.
    pub allows_closing: bool,
    /// Connections that have moved to another core.
    pub hand_overs: u64,
    /// All wall clocks stop when the true one shows this.
    pub wall_ms_max: i64,
    /// The true wall clock has skipped so much time.
    pub skipped_ms: i64,
}

impl<S: Service> Machines<S> {
    /// So many machines with empty disks. Messages between them take one of these times.
    #[must_use]
    pub fn new(count: usize, way_ns: (u64, u64), seed: u64) -> Machines<S> {
        Machines::with_guests(count, 0, way_ns, seed)
    }

    /// The same, and guests, whose numbers follow on those of the machines.
    #[must_use]
    pub fn with_guests(count: usize, guests: usize, way_ns: (u64, u64), seed: u64) -> Machines<S> {
        let mut prng = Prng::new(seed);
        let machine = || Machine {
            disk: SimDisk::default(),
            clock: Clock::default(),
            disk_stalls_until_ns: 0,
            write_delay_ns: 0,
            process: None,
            stands_still_until_ns: 0,
            work_ns: 0,
            usage: Usage::default(),
        };
        Machines {
            now: Now {
                monotonic_ns: MS,
                wall_ms: WALL_MS,
            },
            network: Network::new(count + guests, way_ns, prng.next_u64()),
            prng,
            machines: (0..count).map(|_| machine()).collect(),
            events: BTreeMap::new(),
            next: 0,
            for_guests: Vec::new(),
            inboxes: BTreeMap::new(),
            ended: Vec::new(),
            exited: Vec::new(),
            may_be_rejected: Vec::new(),
            allows_closing: true,
            hand_overs: 0,
            wall_ms_max: i64::MAX,
            skipped_ms: 0,
        }
    }

    /// What has arrived for guests since the last call.
    pub fn take_for_guests(&mut self) -> Vec<Arrival> {
        std::mem::take(&mut self.for_guests)
    }

    /// A guest's connections are those of clients.
    fn info(&self, id: ConnectionId) -> ConnectionInfo {
        let other = self.network.other_machine(id);
        let is_guest = other.is_some_and(|machine| machine >= self.machines.len());
        ConnectionInfo {
            certified_node: None,
            class: match is_guest {
                true => ConnectionClass::Client,
                false => ConnectionClass::Peer,
            },
            ..ConnectionInfo::in_memory()
        }
    }

    #[must_use]
    pub fn now(&self) -> Now {
        self.now
    }

    /// What the clocks of a machine show.
    #[must_use]
    pub fn now_on(&self, machine: usize) -> Now {
        self.machines[machine].clock.read(self.now)
    }

    /// What a machine has done so far.
    #[must_use]
    pub fn usage(&self, machine: usize) -> Usage {
        self.machines[machine].usage
    }

    /// Those clocks.
    pub fn clock(&mut self, machine: usize) -> &mut Clock {
        &mut self.machines[machine].clock
    }

    /// The disk of a machine, which outlives its processes.
    pub fn disk(&mut self, machine: usize) -> &mut SimDisk {
        &mut self.machines[machine].disk
    }

    #[must_use]
    pub fn is_running(&self, machine: usize) -> bool {
        self.machines[machine].process.is_some()
    }

    /// Whether the process of a machine has reported that it is ready for clients.
    #[must_use]
    pub fn is_ready(&self, machine: usize) -> bool {
        let process = self.machines[machine].process.as_ref();
        process.is_some_and(|it| it.is_ready)
    }

    /// The disk of a machine, for a process to recover from.
    pub fn disk_for_start(&mut self, machine: usize) -> &mut SimDisk {
        let core = CoreId(0);
        LAST_TURN.set(Some((self.now.monotonic_ns, Place { machine, core })));
        self.disk(machine)
    }

    /// A process starts: what its cores run has recovered from the disk.
    ///
    /// # Panics
    /// When there is one.
    pub fn start(&mut self, machine: usize, services: Vec<S>) {
        assert!(!self.is_running(machine), "a machine has one process");
        let cores = services.into_iter().map(|service| Core {
            host: MemoryHost::start(self.now_on(machine), service),
            turn_at_ns: None,
            turns_due: 0,
            has_stopped: false,
            stands_still_until_ns: 0,
            work: 0,
            busy_until_ns: 0,
        });
        let cores: Vec<Core<S>> = cores.collect();
        let count = cores.len() as u16;
        self.machines[machine].process = Some(Process {
            cores,
            queue: Queue::default(),
            is_stopping: false,
            is_ready: false,
            mail_at_ns: BTreeMap::new(),
        });
        self.machines[machine].stands_still_until_ns = 0;
        self.network.listen(machine, count);
        for core in (0..count).map(CoreId) {
            self.wake(Place { machine, core }, 0);
        }
    }

    /// The service of a core, if its process runs.
    #[must_use]
    pub fn service(&self, place: Place) -> Option<&S> {
        let process = self.machines[place.machine].process.as_ref()?;
        let core = process.cores.get(usize::from(place.core.0))?;
        Some(&core.host.service)
    }

    /// The same, for somebody who takes notes out of it.
    pub fn service_mut(&mut self, place: Place) -> Option<&mut S> {
        Some(&mut self.core(place)?.host.service)
    }

    /// The services of all cores.
    pub fn services(&self) -> impl Iterator<Item = (Place, &S)> {
        let machines = self.machines.iter().enumerate();
        machines.flat_map(|(machine, it)| {
            let cores = it.process.iter().flat_map(|process| &process.cores);
            let cores = (0..).map(CoreId).zip(cores);
            cores.map(move |(core, it)| (Place { machine, core }, &it.host.service))
        })
    }

    /// Has the service of a core do something, as an input would. `None` when no such core runs.
    pub fn step<R>(
        &mut self,
        place: Place,
        step: impl FnOnce(&mut S, Now, &mut Outbox<S::Message>) -> R,
    ) -> Option<R> {
        let now = self.now_on(place.machine);
        let process = self.machines[place.machine].process.as_mut()?;
        let core = process.cores.get_mut(usize::from(place.core.0))?;
        let MemoryHost { service, out, .. } = &mut core.host;
        let done = step(service, now, out);
        self.wake(place, WAKE_NS);
        Some(done)
    }

    /// A message from another thread of the process.
    pub fn post(&mut self, place: Place, message: S::Message) {
        self.arrive(place, Input::Mail(place.core, message));
    }

    fn push(&mut self, at_ns: u64, machine: usize, event: Event<S::Message>) {
        self.next += 1;
        let planned = Planned { machine, event };
        self.events.insert((at_ns, self.next), planned);
    }

    /// The core runs a turn within so many nanoseconds, if none is planned before.
    fn wake(&mut self, place: Place, within_ns: u64) {
        let at_ns = self.now.monotonic_ns + self.prng.below(within_ns + 1);
        self.plan_turn(place, at_ns);
    }

    fn plan_turn(&mut self, place: Place, at_ns: u64) {
        let Some(core) = self.core(place) else {
            return;
        };
        let at_ns = at_ns
            .max(core.stands_still_until_ns)
            .max(core.busy_until_ns);
        if core.turn_at_ns.is_none_or(|planned_ns| at_ns < planned_ns) {
            core.turn_at_ns = Some(at_ns);
            self.push(at_ns, place.machine, Event::Turn(place.core));
        }
    }

    fn core(&mut self, place: Place) -> Option<&mut Core<S>> {
        let process = self.machines[place.machine].process.as_mut()?;
        process.cores.get_mut(usize::from(place.core.0))
    }

    fn arrive(&mut self, place: Place, input: Input<S::Message>) {
        if let Some(core) = self.core(place) {
            core.work += match &input {
                Input::Bytes(_, bytes) => 1 + bytes.len() as u64 / 1024,
                _ => 1,
            };
            core.host.arrive(input);
            self.wake(place, WAKE_NS);
        }
    }

    /// The next thing happens, unless it does so behind this moment: then time passes up to there. With
    /// the core that has run a turn, if one has.
    pub fn next(&mut self, until_ns: u64) -> Option<Option<Place>> {
        let own_ns = self.events.first_key_value().map(|(key, _)| key.0);
        let network_ns = self.network.next_ns();
        let next_ns = own_ns.into_iter().chain(network_ns).min();
        let Some(next_ns) = next_ns.filter(|next_ns| *next_ns <= until_ns) else {
            self.pass(until_ns);
            return None;
        };
        self.pass(next_ns);
        if network_ns == Some(next_ns) {
            let (place, arrival) = self.network.pop().expect("it was there just now");
            if place.machine >= self.machines.len() {
                self.for_guests.push(arrival);
                return Some(None);
            }
            if let Some(inbox) = self.inboxes.get_mut(&place.machine) {
                inbox.push(arrival);
                return Some(None);
            }
            let input = self.input_of(arrival);
            self.arrive(place, input);
            return Some(None);
        }
        let planned = self.events.pop_first().expect("it was there just now").1;
        let Planned { machine, event } = planned;
        let stands_still_until_ns = self.machines[machine].stands_still_until_ns;
        if stands_still_until_ns > next_ns && !matches!(event, Event::Disk(_)) {
            self.push(stands_still_until_ns, machine, event);
            return Some(None);
        }
        match event {
            Event::Turn(core) => {
                let place = Place { machine, core };
                return Some(self.turn(place).then_some(place));
            }
            Event::Disk(number) => {
                let Machine { disk, process, .. } = &mut self.machines[machine];
                let process = process.as_mut().expect("requests end with their process");
                if let Some((core, completion)) = process.queue.end(disk, number) {
                    self.arrive(Place { machine, core }, Input::Disk(completion));
                }
            }
            Event::Mail(from, core, message) => {
                self.arrive(Place { machine, core }, Input::Mail(from, *message));
            }
        }
        Some(None)
    }

    fn input_of(&self, arrival: Arrival) -> Input<S::Message> {
        match arrival {
            Arrival::Accepted(id) => Input::Connected(id, self.info(id)),
            Arrival::Dialled(ticket, dialled) => {
                Input::Dialled(ticket, dialled.map(|id| (id, self.info(id))))
            }
            Arrival::Resolved(name, addresses) => Input::Resolved(name, addresses),
            Arrival::Datagram(from, bytes) => Input::Datagram(from, bytes),
            Arrival::Bytes(id, bytes) => Input::Bytes(id, bytes),
            Arrival::Drained(id) => Input::Drained(id),
            Arrival::Closed(id) => {
                let reason = CloseReason::of(CloseKind::Network, "the connection has ended");
                Input::Closed(id, reason)
            }
        }
    }

    fn pass(&mut self, to_ns: u64) {
        self.now.monotonic_ns = self.now.monotonic_ns.max(to_ns);
        let wall_ms = WALL_MS + self.skipped_ms + (self.now.monotonic_ns / MS) as i64;
        self.now.wall_ms = wall_ms.min(self.wall_ms_max);
    }

    /// A turn, if it was not run since it was planned.
    fn turn(&mut self, place: Place) -> bool {
        let Machine { clock, work_ns, .. } = self.machines[place.machine];
        let now = self.now;
        let core = self.core(place).expect("turns end with their process");
        if core.has_stopped || core.turn_at_ns.is_none_or(|at_ns| at_ns > now.monotonic_ns) {
            return false;
        }
        core.turn_at_ns = None;
        LAST_TURN.set(Some((now.monotonic_ns, place)));
        core.host.turn(clock.read(now));
        let out = &mut core.host.out;
        if let Some(reason) = out.take_fatal() {
            self.exit(place, reason);
            return false;
        }
        let (commands, requests) = (out.take_commands(), std::mem::take(out.disk()));
        let work = std::mem::take(&mut core.work) + (commands.len() + requests.len()) as u64;
        let ends_ns = now.monotonic_ns + work * work_ns;
        self.issue(place, requests, ends_ns);
        let mut sent: BTreeMap<ConnectionId, Vec<u8>> = BTreeMap::new();
        for command in commands {
            self.carry_out(place, command, &mut sent);
        }
        let Machine {
            disk,
            process,
            usage,
            ..
        } = &mut self.machines[place.machine];
        usage.turns += 1;
        usage.work += work;
        usage.sends += sent.len() as u64;
        usage.sent_bytes += sent.values().map(|it| it.len() as u64).sum::<u64>();
        let process = process.as_mut().expect("one of its cores runs");
        process.queue.detach(disk);
        if process.cores.iter().all(|core| core.has_stopped) {
            self.kill(place.machine);
            self.ended.push(place.machine);
            return false;
        }
        let core = &mut process.cores[usize::from(place.core.0)];
        let deadline_ns = core.host.service.next_deadline_ns();
        let deadline_ns = deadline_ns.map(|shown_ns| clock.true_ns(shown_ns));
        let is_due = deadline_ns.is_some_and(|deadline_ns| now.reached(deadline_ns));
        core.turns_due = if is_due { core.turns_due + 1 } else { 0 };
        assert!(
            core.turns_due < TURNS_DUE_MAX,
            "the timer of {place:?} is due whatever it does"
        );
        let kib = sent.values().map(|it| it.len() as u64 / 1024).sum::<u64>();
        let ends_ns = ends_ns + kib * work_ns;
        core.busy_until_ns = ends_ns;
        for (id, bytes) in sent {
            self.network.send(ends_ns, id, bytes);
            if !self.network.report_drained_later(ends_ns, id) {
                self.arrive(place, Input::Drained(id));
            }
        }
        if let Some(deadline_ns) = deadline_ns {
            self.plan_turn(place, deadline_ns.max(now.monotonic_ns + 1_000));
        }
        true
    }

    /// Hands the disk requests of a turn to the device when the turn ends.
    fn issue(&mut self, place: Place, requests: Vec<DiskRequest>, ends_ns: u64) {
        for request in requests {
            let machine = &mut self.machines[place.machine];
            let process = machine.process.as_mut().expect("one of its cores runs");
            let is_read = matches!(request.operation, DiskOperation::Read { .. });
            let delay_ns = if is_read { 0 } else { machine.write_delay_ns };
            let (disk, request) = (&mut machine.disk, (place.core, request));
            let issued = process.queue.issue(disk, &mut self.prng, self.now, request);
            if let Some((number, took_ns)) = issued {
                let at_ns = ends_ns.max(machine.disk_stalls_until_ns) + took_ns + delay_ns;
                self.push(at_ns, place.machine, Event::Disk(number));
            }
        }
    }

    /// A core reports a fatal error, which only an I/O error or a foreign disk justifies.
    fn exit(&mut self, place: Place, reason: String) {
        let machine = &self.machines[place.machine];
        let has_io_error = machine.process.iter().any(|it| it.queue.has_failed);
        let is_rejected = self.may_be_rejected.contains(&place.machine)
            && reason.contains("the cluster rejected this node");
        assert!(
            has_io_error || is_rejected,
            "{place:?} ends its process: {reason}"
        );
        self.kill(place.machine);
        self.exited.push((place.machine, reason));
    }
}
