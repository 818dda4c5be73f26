//! The state of one core, which its tasks share: the service, the outbox, the connections, the
//! files.
//!
//! Every input of the service goes through [`Core::step`], which wakes the turn's task; that one
//! runs behind all tasks that are ready then. No loop is here: each task has its own file, and
//! `runtime` starts them.

use highwater_base::mutants::mutant;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::mem::ManuallyDrop;
use std::net::UdpSocket;
use std::os::fd::RawFd;
use std::rc::Rc;
use std::sync::Arc;

use highwater_base::allowance::Total;
use highwater_base::{CoreId, Now};
use highwater_port::{ConnectionId, Outbox, Service};

use crate::accounts::Accounts;
use crate::arena::FreshPages;
use crate::blocking::BlockingHandle;
use crate::bulk_write::BulkWriter;
use crate::class::{Classes, OpenConnections};
use crate::clock::now;
use crate::config::ReactorConfig;
use crate::connection::Connection;
use crate::device::{Device, Schedule};
use crate::disk::DiskQueues;
use crate::file_table::FileTable;
use crate::file_turns::FileTurns;
use crate::listener::Bound;
use crate::mailbox::Envelope;
use crate::offload::{Offload, Pools};
use crate::opening::Opener;
use crate::overwrites::Overwrites;
use crate::rings::Post;
use crate::send_budget::SendBudget;
use crate::signal::Signal;
use crate::slices::Slices;
use crate::splice::Splicer;
use crate::stalls::Stalls;
use crate::watchdog::Pulse;

/// What all cores of a node share.
#[derive(Clone)]
pub(crate) struct Shared {
    open: OpenConnections,
    schedule: Arc<Schedule>,
    held_pages: Total,
}

impl Shared {
    pub fn new(config: &ReactorConfig) -> Shared {
        Shared {
            open: OpenConnections::default(),
            schedule: Arc::new(Schedule::new(config.cold_read_share_percent)),
            held_pages: Total::default(),
        }
    }
}

/// State of one core.
pub(crate) struct Core<S: Service> {
    pub id: CoreId,
    pub config: Rc<ReactorConfig>,
    service: RefCell<ManuallyDrop<S>>,
    outbox: RefCell<Outbox<S::Message>>,
    pub connections: RefCell<BTreeMap<ConnectionId, Rc<Connection<S::Message>>>>,
    /// The sockets of accepted connections that are in their TLS handshake.
    pub handshakes: RefCell<BTreeMap<ConnectionId, RawFd>>,
    next_connection: Cell<u64>,
    pub classes: Classes,
    pub connects_under_way: Cell<usize>,
    pub lookups_under_way: Cell<usize>,
    /// Addresses on which the service does not want anybody yet.
    pub waiting_listeners: RefCell<Vec<Bound>>,
    /// The node's datagram socket, on the core that has it.
    pub datagrams: Option<UdpSocket>,
    pub post: RefCell<Post<Envelope<S::Message>>>,
    pub files: RefCell<FileTable>,
    pub opener: Opener,
    pub file_turns: FileTurns,
    pub slices: Slices<S::Message>,
    pub splicer: Splicer,
    pub stalls: Stalls,
    pub accounts: Accounts,
    pub send_budget: SendBudget,
    pub disk: DiskQueues,
    /// Absent under epoll, and if the kernel has refused its ring.
    pub bulk_writer: OnceCell<Rc<BulkWriter>>,
    pub blocking: BlockingHandle,
    pub offload: Offload,
    /// Only core 0 has one.
    pub pulse: Option<Pulse>,
    /// Wakes the task that ends turns, and those of `timer` and `idle`.
    pub turn: Signal,
    pub timer: Signal,
    pub idle: Signal,
    pub device: Device,
    pub overwrites: Overwrites,
    pub last_activity_ns: Cell<u64>,
    pub armed_deadline_ns: Cell<u64>,
    pub shutting_down: Cell<bool>,
    /// The service has called `Outbox::stop`.
    pub stopped: Cell<bool>,
    pub stop: Signal,
}

impl<S: Service> Core<S> {
    pub fn new(
        id: CoreId,
        config: Rc<ReactorConfig>,
        service: ManuallyDrop<S>,
        post: Post<Envelope<S::Message>>,
        (blocking, pools): (BlockingHandle, Pools),
        (shared, fresh_pages): (Shared, FreshPages),
        datagrams: Option<UdpSocket>,
    ) -> Core<S> {
        let files = FileTable::new(config.data_dir.clone(), config.open_files_max);
        let classes = Classes::new(&config, shared.open);
        let splicer = Splicer::new(fresh_pages, shared.held_pages, config.held_page_bytes_max());
        let file_turns = FileTurns::new(config.cold_reads_in_flight_max);
        let accounts = Accounts::new(service.accounts());
        let send_budget = SendBudget::new(config.unsent_bytes_max, Arc::clone(&accounts.shared));
        let pulse = config.pulse.filter(|_| id == CoreId(0));
        let overwrites = Overwrites::new(&config);
        Core {
            id,
            config,
            service: RefCell::new(service),
            outbox: RefCell::new(Outbox::default()),
            connections: RefCell::new(BTreeMap::new()),
            handshakes: RefCell::default(),
            next_connection: Cell::new(0),
            classes,
            connects_under_way: Cell::new(0),
            lookups_under_way: Cell::new(0),
            waiting_listeners: RefCell::default(),
            datagrams,
            post: RefCell::new(post),
            files: RefCell::new(files),
            opener: Opener::default(),
            file_turns,
            overwrites,
            slices: Slices::new(),
            splicer,
            stalls: Stalls::default(),
            accounts,
            send_budget,
            disk: DiskQueues::default(),
            bulk_writer: OnceCell::new(),
            offload: Offload::new(pools, blocking.doorbell.clone()),
            blocking,
            pulse,
            turn: Signal::default(),
            timer: Signal::default(),
            idle: Signal::default(),
            device: Device::new(shared.schedule),
            last_activity_ns: Cell::new(0),
            armed_deadline_ns: Cell::new(u64::MAX),
            shutting_down: Cell::new(false),
            stopped: Cell::new(false),
            stop: Signal::default(),
        }
    }

    /// Steps the service with one input, and has the turn end.
    pub fn step<R>(&self, input: impl FnOnce(&mut S, Now, &mut Outbox<S::Message>) -> R) -> R {
        let now = now();
        self.last_activity_ns.set(now.monotonic_ns);
        self.turn.set();
        let mut out = self.outbox.borrow_mut();
        let result = input(&mut self.service.borrow_mut(), now, &mut out);
        if let Some(reason) = out.take_fatal() {
            (self.config.last_words)(&reason);
            if !mutant("R13") {
                std::process::abort();
            }
        }
        result
    }

    /// Looks at the service without an input.
    pub fn service<R>(&self, look: impl FnOnce(&S) -> R) -> R {
        look(&self.service.borrow())
    }

    /// Asks the service something that leaves no work for the end of the turn.
    pub fn ask<R>(&self, question: impl FnOnce(&mut S) -> R) -> R {
        question(&mut self.service.borrow_mut())
    }

    /// Works on the outbox, outside of a step.
    pub fn outbox<R>(&self, work: impl FnOnce(&mut Outbox<S::Message>) -> R) -> R {
        work(&mut self.outbox.borrow_mut())
    }

    pub fn connection(&self, id: ConnectionId) -> Option<Rc<Connection<S::Message>>> {
        self.connections.borrow().get(&id).cloned()
    }

    pub fn new_connection_id(&self) -> ConnectionId {
        let id = self.next_connection.get();
        self.next_connection.set(id + 1);
        ConnectionId(id)
    }
}
