//! The only crate that touches the operating system: one pinned monoio runtime and one io_uring per
//! core, sockets, files, mailboxes, timers, signals. It knows nothing of Kafka: a host gives it a
//! [`Service`] per core, a state machine that is stepped with inputs and fills an `Outbox`
//! (`net/port`).
//!
//! [`Service`]: highwater_port::Service
//!
//! One turn of a core: everything that is ready is stepped into the service; then `turn` calls
//! `end_turn` once and carries the outbox out (disk requests, sends, connects, mail). Sockets:
//! `listener` accepts and `dial` connects, `reader` takes whole frames in, `writer` sends gathered
//! bytes, pages (`splice`) and files, `datagrams` is apart from all that. Work that can wait runs in
//! `slices`. `watchdog` is a process of its own beside them.
//!
//! `disk` dispatches disk requests. Reads and most `overwrites` go through the ring, `opening` uses the
//! core's `file_threads`, `bulk_write` has a thread with a second ring, and `blocking` creates and removes
//! files for all cores.
//!
//! Where the kernel refuses a ring, a core runs on epoll (`driver`). Only `readiness`, `file_io` and the
//! places that take a socket know the difference.
//!
//! Clients share a node by principal or address: `places` divides connections, `receive_budget` and
//! `send_budget` divide memory, and `stalls` takes it back.
//!
//! With TLS, `handshake` comes before `reader::start`, and its computations run on the threads of
//! `offload`. `encrypted` then replaces the three places where bytes pass: the read, the gathered send and
//! the send from a file.

#![deny(clippy::print_stdout, clippy::print_stderr)] // They panic when nobody reads.
#![allow(clippy::disallowed_methods)] // Clocks and threads are this crate's business.

mod accounts;
mod addresses;
mod admission;
mod allocations;
mod arena;
mod blocking;
mod boot_disk;
mod bulk_write;
mod cgroup;
mod class;
mod clock;
mod closed_output;
mod closings;
mod config;
mod connection;
mod core_state;
mod counters;
mod datagrams;
mod descriptors;
mod device;
mod dial;
mod disk;
mod driver;
mod encrypted;
mod extents;
mod file_io;
mod file_table;
mod file_threads;
mod file_turns;
mod gauges;
mod handshake;
mod heaps;
mod idle;
mod listener;
mod lock;
mod locked_memory;
mod mailbox;
mod memory_limit;
mod memory_watch;
mod offload;
mod opening;
mod outside;
mod overwrites;
mod parking;
mod pending_logins;
mod pinning;
mod places;
mod probe;
mod process;
mod reader;
mod readiness;
mod receive_budget;
mod receive_buffer;
mod receive_pool;
mod reserve;
mod resolver;
mod revocations;
mod rings;
mod runtime;
mod security;
mod send_budget;
mod send_file;
mod signal;
mod slices;
mod socket;
mod splice;
mod stable_write;
mod stalls;
mod stream;
mod timer;
mod topology;
mod turn;
mod verified_range;
mod volume;
mod watchdog;
mod writer;

pub use addresses::HeldAddresses;
pub use allocations::{CountingAllocator, thread_allocations};
pub use boot_disk::OsBootDisk;
pub use cgroup::{CpuThrottling, cpu_throttling};
pub use clock::{now, random_bytes};
pub use closed_output::reject_writes_to_closed_output;
pub use config::{Deal, DirectIo, Idle, IoDriver, ListenerConfig, ReactorConfig};
pub use descriptors::{DescriptorBudget, TooFewDescriptors, peer_capacity, require_descriptors};
pub use driver::{DriversInUse, drivers_in_use};
pub use heaps::limit_heaps;
pub use libc::O_DIRECT;
pub use lock::{DirLock, LockError, lock_data_dir, lock_for_inspection};
pub use locked_memory::{MemoryLockError, lock_memory};
pub use memory_limit::memory_limit;
pub use memory_watch::watch_memory;
pub use offload::lower_priority;
pub use outside::{OUTSIDE_MESSAGES_MAX, OutsideFull, OutsidePost};
pub use pinning::{ConfinedHelpers, confine_helpers, run_on};
pub use probe::{
    DIRECT_IO_PROBE_PREFIX, Device, DiskProbe, Finding, Flushes, IoUringUnavailable, Mount,
    ProbeError, WriteCache, check_io_uring, mount_of, probe_disk,
};
pub use process::{ProcessUse, close_inherited_descriptors, process_use};
pub use reserve::{CopyOnWrite, ReserveSize};
pub use runtime::{Ending, ReactorError, hold_signals, run, wait_for_stop};
pub use security::{ListenerSecurity, PeerSecurity, PeerStep, TransportSecurity};
pub use topology::{Cpu, CpuPlan, Topology, format_cpu_list, parse_cpu_list};
pub use volume::watch_volume;
pub use watchdog::{Pulse, Watchdog, start_watchdog};
