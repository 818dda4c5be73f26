//! Evaluates the conditions of this node when a client asks for them, and samples its history.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_health::Condition;
use highwater_ops::health::{Examination, SAMPLE_INTERVAL, take_sample};
use highwater_ops::inspection::Inspect;
use tokio::sync::Notify;

use crate::Console;

/// After an evaluation the next one waits for so many times its duration, up to the longest rest.
const REST_FACTOR: u32 = 4;
const REST_MAX: Duration = Duration::from_secs(1);
/// Nobody waits for a sample, so its walk leaves the cores alone for this long after each page.
const SAMPLE_PAUSE: Duration = Duration::from_millis(2);

/// The requests that wait for an evaluation.
#[derive(Default)]
pub(crate) struct Examiner {
    /// The time of the latest one, by the cores' clock.
    wanted_ns: Cell<u64>,
    wake: Notify,
}

impl Examiner {
    pub fn request(&self, since_ns: u64) {
        self.wanted_ns.set(self.wanted_ns.get().max(since_ns));
        self.wake.notify_one();
    }
}

/// Runs until the node stops.
pub(crate) async fn serve_requests(console: Rc<Console>) {
    loop {
        console.examiner.wake.notified().await;
        let Ok(cores) = console.node.cores() else {
            return;
        };

        let (since_ns, began) = (console.examiner.wanted_ns.get(), Instant::now());
        let conditions = match Examination::collect(cores, async || {}).await {
            Ok(examination) => examination.conditions(&console.node),
            Err(silent) => vec![Condition::unresponsive(&silent.to_string())],
        };

        // All cores get the report at once, so that one which hangs does not delay the others.
        let report = Inspect::HealthReport(since_ns, Arc::from(conditions));
        let deliveries = (0..cores.count()).map(|core| console.inspect(core, report.clone()));
        let rest = REST_MAX.min(began.elapsed() * REST_FACTOR);
        futures_util::future::join_all(deliveries).await;
        tokio::time::sleep(rest).await;
    }
}

/// Runs until the node stops.
pub(crate) async fn keep_history(console: Rc<Console>) {
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let Ok(cores) = console.node.cores() else {
            return;
        };
        // A silent core leaves a gap in the history.
        let pause = async || tokio::time::sleep(SAMPLE_PAUSE).await;
        let _ = take_sample(&console.node, cores, pause).await;
    }
}
