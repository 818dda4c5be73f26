//! The way from a process to the bucket: delays, outages, corrupt reads, and writes with unknown outcomes.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Mutex, Weak};
use std::time::Duration;

use highwater_base::CoreId;
use highwater_base::prng::Prng;
use highwater_client::driver::Runtime;
use highwater_meta::config::NodeConfig;
use highwater_tiering::bucket::{Operation, Reply};
use highwater_tiering::host::{Job, Runner};
use highwater_tiering::{Bucket, TierError};

use crate::lan::Lan;
use crate::oracle::archive::Caller;
use crate::scene::{Scene, Shared};
use crate::shape::{Shape, pick};

/// The longest delay of a slow or late request.
pub const DELAY_MS_MAX: u64 = 800;

/// Objects are so small that heads have pages, and the cache so small that it evicts.
pub fn configure(config: NodeConfig, shape: &Shape) -> NodeConfig {
    let Some(tiered) = shape.tiered else {
        return config;
    };
    NodeConfig {
        tier_url: "s3://simulated".into(),
        tier_object_bytes: 16 << 10,
        tier_memory_mb: 1,
        tier_upload_interval_ms: tiered.interval_ms,
        delete_retention_hours: 2,
        ..config
    }
}

/// The jobs that the cores of one process have submitted.
pub struct Jobs {
    machine: usize,
    submitted: Mutex<Vec<(CoreId, Job)>>,
}

impl Jobs {
    pub fn on(machine: usize) -> Jobs {
        Jobs {
            machine,
            submitted: Mutex::default(),
        }
    }

    pub fn take(&self) -> Vec<(CoreId, Job)> {
        std::mem::take(&mut self.submitted.lock().expect("one thread"))
    }
}

impl std::fmt::Debug for Jobs {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Jobs")
    }
}

impl Runner for Jobs {
    fn run(&self, core: CoreId, job: Job) {
        self.submitted.lock().expect("one thread").push((core, job));
    }
}

/// One job's connection to the bucket.
pub struct Link {
    scene: Shared,
    /// It makes no further request when this process has ended.
    process: Option<Weak<Jobs>>,
    caller: Caller,
    prng: RefCell<Prng>,
    /// Further reads are intact, because repeated corruption is a lost object.
    has_corrupted: Cell<bool>,
}

impl Link {
    pub fn new(scene: &Shared, process: Option<Weak<Jobs>>, seed: u64) -> Link {
        Link {
            scene: Rc::clone(scene),
            caller: Caller {
                machine: process
                    .as_ref()
                    .and_then(Weak::upgrade)
                    .map(|jobs| jobs.machine),
                started_ns: scene.borrow().now.monotonic_ns,
            },
            process,
            prng: RefCell::new(Prng::new(seed)),
            has_corrupted: Cell::new(false),
        }
    }

    fn below(&self, limit: u64) -> u64 {
        self.prng.borrow_mut().below(limit)
    }

    fn draw_fault(&self) -> Option<Fault> {
        let mut scene = self.scene.borrow_mut();
        let percent = scene
            .shape
            .tiered
            .filter(|_| scene.is_busy)
            .map_or(0, |it| it.failing_percent);
        if percent > 0 && self.below(1_000) == 0 && scene.now.reached(scene.bucket.down_until_ns) {
            scene.counts.bucket_outages += 1;
            scene.bucket.down_until_ns = scene.now.plus_ms(self.below(1_500));
        }
        if !scene.now.reached(scene.bucket.down_until_ns) {
            return Some(Fault::LostRequest);
        }
        (self.below(100) < percent).then(|| {
            pick(
                &mut self.prng.borrow_mut(),
                &[
                    Fault::LostRequest,
                    Fault::LostResponse,
                    Fault::Late,
                    Fault::Slow,
                    Fault::Corrupt,
                ],
            )
        })
    }

    async fn exchange(&self, key: String, operation: Operation) -> Result<Reply, TierError> {
        let failure = Err(TierError::Unavailable("a simulated failure".into()));
        if self
            .process
            .as_ref()
            .is_some_and(|it| it.strong_count() == 0)
        {
            return failure;
        }
        Lan::sleep(Duration::from_micros(self.below(2_000))).await;
        let fault = self.draw_fault();
        let delay = Duration::from_millis(self.below(DELAY_MS_MAX) >> self.below(6));
        match fault {
            Some(Fault::LostRequest) => return failure,
            Some(Fault::Late) => {
                let (scene, caller) = (Rc::clone(&self.scene), self.caller);
                Lan::spawn(async move {
                    Lan::sleep(delay).await;
                    let mut scene = scene.borrow_mut();
                    scene.counts.late_writes +=
                        u64::from(matches!(operation, Operation::Create(_)));
                    let _ = perform(&mut scene, caller, key, operation);
                });
                return failure;
            }
            Some(Fault::Slow) => Lan::sleep(delay).await,
            Some(Fault::LostResponse | Fault::Corrupt) | None => {}
        }
        let mut result = perform(&mut self.scene.borrow_mut(), self.caller, key, operation);
        if let (Ok(Reply { bytes, .. }), Some(Fault::Corrupt)) = (&mut result, fault)
            && !bytes.is_empty()
            && !self.has_corrupted.replace(true)
        {
            let at = self.below(bytes.len() as u64) as usize;
            if self.below(2) == 0 {
                bytes.truncate(at);
            } else {
                bytes[at] ^= 1;
            }
        }
        Lan::sleep(Duration::from_micros(self.below(2_000))).await;
        if fault == Some(Fault::LostResponse) {
            failure
        } else {
            result
        }
    }
}

/// A request reaches the bucket, and the oracle of the run's profile.
fn perform(
    scene: &mut Scene,
    caller: Caller,
    key: String,
    operation: Operation,
) -> Result<Reply, TierError> {
    if matches!(operation, Operation::Create(_)) {
        scene.note(|| format!("{caller:?} creates {key}"));
    }
    match &mut scene.archive {
        Some(archive) => archive.perform(scene.now, caller, &key, operation),
        None => scene.bucket.perform(key, operation),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    LostRequest,
    LostResponse,
    Late,
    Slow,
    Corrupt,
}

impl Bucket for Link {
    fn request(
        &self,
        key: String,
        operation: Operation,
    ) -> Pin<Box<dyn Future<Output = Result<Reply, TierError>> + '_>> {
        Box::pin(self.exchange(key, operation))
    }
}
