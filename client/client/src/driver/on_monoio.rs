//! The driver on monoio.

use std::future::Future;
use std::io;

use monoio::time::TimeDriver;
use monoio::{FusionRuntime, IoUringDriver, LegacyDriver, RuntimeBuilder};

use super::any_runtime;
pub use super::runtime::Monoio;
use super::signal::while_ending;

/// See [`any_runtime::Client`].
pub type Client = any_runtime::Client<Monoio>;
/// See [`any_runtime::ProducerHandle`].
pub type ProducerHandle = any_runtime::ProducerHandle<Monoio>;
/// See [`any_runtime::ConsumerHandle`].
pub type ConsumerHandle = any_runtime::ConsumerHandle<Monoio>;
/// See [`any_runtime::GroupConsumer`].
pub type GroupConsumer = any_runtime::GroupConsumer<Monoio>;
/// See [`any_runtime::ShareConsumer`].
pub type ShareConsumer = any_runtime::ShareConsumer<Monoio>;
/// [`any_runtime::TransactionalProducer`] on monoio.
pub type TransactionalProducer = any_runtime::TransactionalProducer<Monoio>;

/// Entries of the ring that [`block_on`] makes; a client has few operations in flight.
const RING_ENTRIES: u32 = 256;
const DRIVER_VARIABLE: &str = "HIGHWATER_IO_DRIVER";

/// Runs a future on a fresh runtime of this thread.
///
/// # Errors
/// As [`new_runtime`].
pub fn block_on<F: Future>(future: F) -> io::Result<F::Output> {
    let mut ending = Ending(Some(new_runtime(RING_ENTRIES)?));
    let runtime = ending.0.as_mut().ok_or(io::ErrorKind::NotFound)?;
    Ok(runtime.block_on(future))
}

/// Pins this thread to a CPU and keeps its runtime from sleeping, which saves a wake-up for each response.
/// Call it inside the runtime. The thread uses that CPU in full until the runtime ends.
///
/// # Errors
/// The thread may not use the CPU, or the runtime is not on io_uring.
pub fn poll_busily(cpu: usize) -> io::Result<()> {
    if monoio::utils::is_legacy() {
        return Err(io::Error::other(
            "busy polling needs io_uring, but this runtime uses epoll",
        ));
    }
    // A CPU set has 1,024 bits.
    if cpu >= 1024 || !core_affinity::set_for_current(core_affinity::CoreId { id: cpu }) {
        return Err(io::Error::other(format!(
            "this thread cannot be pinned to CPU {cpu}"
        )));
    }
    // The runtime fires timers only when it parks. A read that completes at once makes it park for no time.
    let null = monoio::fs::File::from_std(std::fs::File::open("/dev/null")?)?;
    monoio::spawn(async move { while null.read_at(Vec::new(), 0).await.0.is_ok() {} });
    Ok(())
}

/// A runtime with timers, on either driver.
pub type MonoioRuntime = FusionRuntime<TimeDriver<IoUringDriver>, TimeDriver<LegacyDriver>>;

/// A runtime on an io_uring of so many entries, or on epoll where the kernel refuses that. The environment
/// variable `HIGHWATER_IO_DRIVER` forces one: `io_uring` or `epoll`.
///
/// # Errors
/// The variable is invalid, or the kernel refuses the driver that it forces, or both drivers.
pub fn new_runtime(ring_entries: u32) -> io::Result<MonoioRuntime> {
    let ring = || {
        let builder = RuntimeBuilder::<IoUringDriver>::new().with_entries(ring_entries);
        builder.enable_timer().build().map(FusionRuntime::Uring)
    };
    let epoll = || {
        let builder = RuntimeBuilder::<LegacyDriver>::new();
        builder.enable_timer().build().map(FusionRuntime::Legacy)
    };
    let wanted = std::env::var_os(DRIVER_VARIABLE).unwrap_or_default();
    match wanted.to_str() {
        Some("" | "auto") => ring().or_else(|_| epoll()),
        Some("io_uring") => ring(),
        Some("epoll") => epoll(),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("{DRIVER_VARIABLE} is {wanted:?}; allowed is auto, io_uring or epoll"),
        )),
    }
}

/// Drops the runtime in such a way that handles in the caller's own tasks wake no task.
struct Ending<R>(Option<R>);

impl<R> Drop for Ending<R> {
    fn drop(&mut self) {
        while_ending(|| drop(self.0.take()));
    }
}
