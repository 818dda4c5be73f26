//! What the endpoint knows of its node besides the cores, and where the node stands.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use serde::Serialize;
use serde_json::Value;

use crate::access::{OpsSecurity, Remembered};
use crate::cluster;
use crate::collect::Cores;
use crate::figures::{CoreFigures, ProcessFigures, QuarantineFigures};
use crate::health::History;

/// What does not change while the process lives.
#[derive(Clone, Debug, Default, Serialize)]
pub struct NodeFacts {
    pub node_id: i32,
    pub cluster_id: String,
    pub version: String,
    pub started_ms: i64,
    /// The last process on this disk did not stop cleanly.
    #[serde(skip)]
    pub follows_unclean_stop: bool,
    pub advertised: String,
    #[serde(skip)]
    pub config: Value,
    /// Topics listed by name in the metrics.
    #[serde(skip)]
    pub metrics_topics_max: usize,
    /// What the node's memory is bounded by, by pool, in bytes.
    pub memory_budget: Vec<MemoryPool>,
    #[serde(skip)]
    pub security: OpsSecurity,
    /// The copier writes them.
    #[serde(skip)]
    pub mirrors: Arc<Mutex<Vec<MirrorFigures>>>,
}

/// One mirror, in the whole cluster.
#[derive(Clone, Debug, Default)]
pub struct MirrorFigures {
    pub name: String,
    pub partitions: i64,
    pub failing: i64,
    /// The faults in its account, beside those of failing partitions.
    pub faults: i64,
    /// The topics of both.
    pub failing_topics: Vec<String>,
    pub is_paused: bool,
    pub lag_records: Option<i64>,
    pub lag_ms: Option<i64>,
}

/// A part of the node's memory and its bound.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MemoryPool {
    pub pool: &'static str,
    pub bytes_max: u64,
}

/// Returns what lies in quarantine now. It may read the disk: it is called on the endpoint's
/// thread.
pub type QuarantineSource = Box<dyn Fn() -> Vec<QuarantineFigures> + Send + Sync>;

/// The node as the endpoint sees it.
pub struct Node {
    pub facts: NodeFacts,
    pub process: fn() -> ProcessFigures,
    pub quarantine: QuarantineSource,
    cores: OnceLock<Box<dyn Cores>>,
    is_stopping: AtomicBool,
    started: Instant,
    /// The console's thread adds to it. No core takes this lock.
    history: Mutex<History>,
    pub(crate) remembered: Remembered,
    /// The way to the thread of the web console.
    pub console: OnceLock<tokio::sync::mpsc::Sender<crate::visit::Visit>>,
}

/// Why a node is not ready.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NotReady {
    pub ready: bool,
    pub reason: String,
}

impl NotReady {
    /// A reason in words.
    #[must_use]
    pub fn because(reason: impl Into<String>) -> NotReady {
        NotReady {
            ready: false,
            reason: reason.into(),
        }
    }
}

impl Node {
    /// A node that does not serve yet.
    #[must_use]
    #[allow(clippy::disallowed_methods)] // No core calls this.
    pub fn new(
        facts: NodeFacts,
        process: fn() -> ProcessFigures,
        quarantine: QuarantineSource,
    ) -> Node {
        Node {
            facts,
            process,
            quarantine,
            cores: OnceLock::new(),
            is_stopping: AtomicBool::new(false),
            started: Instant::now(),
            history: Mutex::default(),
            remembered: Remembered::default(),
            console: OnceLock::new(),
        }
    }

    pub(crate) fn uptime_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The node serves: from now on the cores answer. Called once.
    pub fn serves(&self, cores: Box<dyn Cores>) {
        let _ = self.cores.set(cores);
    }

    /// The node has stopped serving.
    pub fn stops(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
    }

    /// The way to the cores.
    ///
    /// # Errors
    /// While the node starts or stops.
    pub fn cores(&self) -> Result<&dyn Cores, NotReady> {
        if self.is_stopping.load(Ordering::SeqCst) {
            return Err(NotReady::because("the node is stopping"));
        }
        let cores = self.cores.get();
        cores.map(|cores| &**cores).ok_or_else(|| {
            NotReady::because("the node is starting: it recovers its logs, or waits for its seeds")
        })
    }
}

/// Whether cores that all answer may be sent clients.
///
/// # Errors
/// A core that stops, or a node that has yet to join its cluster.
pub fn readiness(cores: &[CoreFigures]) -> Result<(), NotReady> {
    for figures in cores {
        let core = figures.core;
        if figures.stopping {
            return Err(NotReady::because(format!("core {core} is stopping")));
        }
    }
    cluster::readiness(cores)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_that_stops_is_named() {
        let ready = CoreFigures::default();
        let stopping = CoreFigures {
            core: 2,
            stopping: true,
            ..CoreFigures::default()
        };
        assert_eq!(readiness(&[ready.clone(), ready.clone()]), Ok(()));
        let error = readiness(&[ready, stopping]).expect_err("stops");
        assert_eq!(error.reason, "core 2 is stopping");
    }
}
