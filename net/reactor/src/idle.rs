//! Keeps a core awake for a while after it was active, instead of parking at once.
//!
//! A task that yields again and again makes the runtime poll its ring instead of waiting in it. It
//! stops while a durable write or a helper's call is in flight: the thread that finishes it may need
//! this very CPU, and a spinning thread would make it wait for a scheduler slice.

use std::rc::Rc;

use highwater_port::Service;

use crate::clock::monotonic_ns;
use crate::config::Idle;
use crate::core_state::Core;
use crate::file_threads::FileThreads;
use crate::signal::yield_now;

pub(crate) async fn run<S: Service>(core: Rc<Core<S>>) {
    let spin_ns = match core.config.idle {
        Idle::Sleep => return,
        Idle::Spin => u64::MAX,
        Idle::Adaptive { spin_us } => spin_us.saturating_mul(1000),
    };
    loop {
        core.idle.wait().await;
        while core.device.durable_in_flight() == 0 && !FileThreads::is_busy() && !core.stopped.get()
        {
            let current = monotonic_ns();
            if current.saturating_sub(core.last_activity_ns.get()) >= spin_ns {
                break;
            }
            yield_now().await;
        }
    }
}
