//! The settings and bounds of the reactor; a host decides about them.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use highwater_base::CoreId;
use highwater_base::limits::{ARENA_CHUNK_BYTES, DISK_OPERATIONS_MAX};
use highwater_base::volume::VolumeGauge;
use highwater_port::ConnectionClass;

use crate::reserve::CopyOnWrite;
use crate::security::TransportSecurity;
use crate::topology::CpuPlan;
use crate::watchdog::Pulse;

/// Who serves the connections of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deal {
    /// Accepted on core 0 and dealt to all cores in turn.
    RoundRobin,
    /// Accepted and served by one core.
    Own(CoreId),
}

/// An address to accept on, and what holds for its connections.
///
/// The framing is not among it: every frame has its length in front, in four bytes, big-endian.
/// Nodes send each other requests of the same protocol as clients send them, so that one reader,
/// one admission and one way through the service serve both.
#[derive(Clone, Copy, Debug)]
pub struct ListenerConfig {
    pub address: SocketAddr,
    pub deal: Deal,
    pub class: ConnectionClass,
    /// Largest frame, without its length prefix.
    pub frame_bytes_max: usize,
    /// Nobody listens before the service of the core that accepts calls `Outbox::listen`.
    pub waits_for_service: bool,
}

/// What a core does with nothing to do. Spinning halves latency where there is a core to spare; it
/// never goes on while a durable write is in flight, because the kernel worker that finishes the
/// write may need this very CPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Idle {
    /// Never park, except while a durable write is in flight.
    Spin,
    /// Spin this long after the last activity, then park.
    Adaptive { spin_us: u64 },
    /// Park at once.
    Sleep,
}

/// How cores wait for sockets and disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoDriver {
    /// io_uring, or epoll where the kernel refuses a ring.
    Auto,
    IoUring,
    /// Files are read and written on helper threads.
    Epoll,
}

/// Whether files are opened with O_DIRECT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectIo {
    Direct,
    /// The filesystem refuses it: buffered writes, the same barriers.
    Buffered,
}

/// Settings and bounds of the reactor.
#[derive(Clone, Debug)]
pub struct ReactorConfig {
    /// Number of cores, one thread and one ring each.
    pub cores: usize,
    pub io_driver: IoDriver,
    /// Pin the cores as `cpus` says.
    pub pin: bool,
    pub cpus: CpuPlan,
    pub idle: Idle,
    /// Root of all paths in disk requests.
    pub data_dir: PathBuf,
    pub direct_io: DirectIo,
    /// Urgent writes go to another device, so bulk writes need no window.
    pub has_journal_device: bool,
    /// An overwrite may wait for the filesystem's journal, so a slow one runs on a helper thread.
    pub logs_file_times: bool,
    /// The most the kernel reads ahead at once; more takes several calls.
    pub read_ahead_bytes: usize,
    /// Size of a connection's receive buffer while its frames are small.
    pub receive_buffer_bytes: usize,
    /// Bytes of receive buffers larger than that, on one core, of clients.
    pub receive_bytes_max: usize,
    /// How long a frame larger than `receive_buffer_bytes` may take to arrive, whoever sends it:
    /// others of its class wait for the memory that it holds.
    pub frame_receive_timeout: Duration,
    /// Bytes queued on an accepted connection beyond which its socket is not read.
    pub send_bytes_max: usize,
    /// Memory of all unsent responses to clients, on one core.
    pub unsent_bytes_max: usize,
    /// Unsent records of the tail cache that a party may keep on a core even while the cache is short.
    pub spared_cache_bytes: usize,
    /// The memory that each core may use for splicing. Without it, all records are copied into sockets.
    pub splice_bytes: usize,
    /// Connections of clients to the whole process.
    pub connections_max: usize,
    /// The same from one IP address.
    pub connections_per_address_max: usize,
    /// The same of one principal that is no super user.
    pub connections_per_principal_max: usize,
    /// Disk space that is kept for essential writes, and at most a twentieth of the volume.
    pub reserve_bytes_max: u64,
    /// Whether a write within a file of the data directory may need the reserve.
    pub copy_on_write: CopyOnWrite,
    /// Where the services see whether such writes have drawn on it.
    pub volume: VolumeGauge,
    /// The largest first frame from a peer, which has not identified itself yet.
    pub peer_greeting_bytes_max: usize,
    /// Connections with other nodes of the whole process, whichever side connected; those under way
    /// count. Their descriptors are set aside before clients get any. By default there are none.
    pub peer_connections_max: usize,
    /// A lower limit, which the service adapts to its cluster.
    pub peer_limit: Arc<AtomicUsize>,
    /// What `receive_bytes_max` is for clients.
    pub peer_receive_bytes_max: usize,
    /// Largest frame of a connection that this node has made; a listener has its own bound.
    pub peer_frame_bytes_max: usize,
    /// How long it may take to connect.
    pub peer_connect_timeout: Duration,
    /// Descriptors of data files that one core keeps open.
    pub open_files_max: usize,
    /// Descriptors that are set aside for other threads of the process.
    pub other_descriptors: usize,
    /// Chunks of files that one core reads and sends at once.
    pub cold_reads_in_flight_max: usize,
    /// How far one core reads ahead of what it sends from files, over all connections that do.
    pub cold_read_ahead_bytes: usize,
    /// The least share of the time that background requests get beside writes, in percent.
    pub cold_read_share_percent: usize,
    /// Bulk writes under way at once on one core. Small reads and overwrites get half as many again.
    pub disk_operations_max: usize,
    pub security: TransportSecurity,
    /// Where core 0 shows its watchdog that it runs, if there is one. Its service has to have a deadline
    /// every fraction of a second.
    pub pulse: Option<Pulse>,
    /// Takes the lines that services report.
    pub report: fn(&str),
    /// Takes the reason of a service for ending the process, which ends when this returns.
    pub last_words: fn(&str),
}

impl ReactorConfig {
    /// The pages that all sockets of the node may hold. Each core also needs a second chunk of its arena.
    pub(crate) fn held_page_bytes_max(&self) -> usize {
        self.splice_bytes.saturating_sub(ARENA_CHUNK_BYTES) * self.cores
    }
}

/// Writes a line, or nothing when standard error is closed: that must not end the process.
fn to_stderr(text: &str) {
    let _ = writeln!(io::stderr(), "{text}");
}

impl Default for ReactorConfig {
    fn default() -> ReactorConfig {
        ReactorConfig {
            cores: 1,
            io_driver: IoDriver::Auto,
            pin: false,
            cpus: CpuPlan::default(),
            idle: Idle::Sleep,
            data_dir: PathBuf::from("."),
            has_journal_device: false,
            logs_file_times: false,
            direct_io: DirectIo::Direct,
            read_ahead_bytes: 128 * 1024,
            receive_buffer_bytes: 16 * 1024,
            receive_bytes_max: 128 * 1024 * 1024,
            frame_receive_timeout: Duration::from_secs(120),
            send_bytes_max: 64 * 1024 * 1024,
            spared_cache_bytes: 8 * 1024 * 1024,
            unsent_bytes_max: 128 * 1024 * 1024,
            splice_bytes: 0,
            connections_max: 20_000,
            connections_per_address_max: usize::MAX,
            connections_per_principal_max: usize::MAX,
            reserve_bytes_max: 0,
            copy_on_write: CopyOnWrite::Never,
            volume: VolumeGauge::default(),
            peer_greeting_bytes_max: usize::MAX,
            peer_connections_max: 0,
            peer_limit: Arc::new(AtomicUsize::new(usize::MAX)),
            peer_receive_bytes_max: 128 * 1024 * 1024,
            peer_frame_bytes_max: 100 * 1024 * 1024,
            peer_connect_timeout: Duration::from_secs(10),
            open_files_max: 16_384,
            other_descriptors: 0,
            cold_reads_in_flight_max: 2,
            cold_read_ahead_bytes: 4 * 1024 * 1024,
            cold_read_share_percent: 25,
            disk_operations_max: DISK_OPERATIONS_MAX,
            security: TransportSecurity::default(),
            pulse: None,
            report: to_stderr,
            last_words: to_stderr,
        }
    }
}
