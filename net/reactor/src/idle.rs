//! Keeps a core awake after it was active, instead of parking at once.
//!
//! A task that yields again and again makes the runtime poll its ring instead of waiting in it. While a
//! durable write or a helper's call is in flight, the thread that finishes it may need this very CPU.
//! [`Idle::Adaptive`] then parks. [`Idle::Spin`] stays awake, and offers the CPU between its polls.

use std::rc::Rc;

use highwater_port::Service;

use crate::clock::monotonic_ns;
use crate::config::Idle;
use crate::core_state::Core;
use crate::file_threads::FileThreads;
use crate::signal::yield_now;

fn waits_for_another_thread<S: Service>(core: &Core<S>) -> bool {
    core.device.durable_in_flight() > 0
        || FileThreads::is_busy()
        || core.bulk_writer.get().is_some_and(|it| it.is_busy())
}

async fn spin<S: Service>(core: &Core<S>) {
    while !core.stopped.get() {
        if waits_for_another_thread(core) {
            std::thread::yield_now();
        }
        yield_now().await;
    }
}

async fn spin_briefly<S: Service>(core: &Core<S>, spin_ns: u64) {
    while !waits_for_another_thread(core)
        && !core.stopped.get()
        && monotonic_ns().saturating_sub(core.last_activity_ns.get()) < spin_ns
    {
        yield_now().await;
    }
}

pub(crate) async fn run<S: Service>(core: Rc<Core<S>>) {
    match core.config.idle {
        Idle::Sleep => {}
        Idle::Spin => {
            core.idle.wait().await;
            spin(&core).await;
        }
        Idle::Adaptive { spin_us } => loop {
            core.idle.wait().await;
            spin_briefly(&core, spin_us.saturating_mul(1000)).await;
        },
    }
}
