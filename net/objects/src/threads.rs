//! The threads that run the jobs of all cores, with their checksums, signatures and TLS.
//!
//! The queues need no limit of their own, because each core limits its jobs.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_base::CoreId;
use highwater_tiering::host::{Done, Job, Requests, Runner};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::LocalSet;

use crate::buckets::Buckets;

const CORES_PER_THREAD: usize = 4;
/// Requests that one thread has under way, each with a connection or a file.
pub(crate) const REQUESTS_MAX: usize = 64;
const FULL_MAILBOX_PAUSE: Duration = Duration::from_millis(5);

/// Sends a result to a core, or returns it if the core's mailbox is full.
pub type Deliver = Arc<dyn Fn(CoreId, Box<Done>) -> Option<Box<Done>> + Send + Sync>;

/// See the module. The threads end when this is dropped.
#[derive(Debug)]
pub struct Threads {
    queues: Vec<UnboundedSender<(CoreId, Job)>>,
    buckets: Buckets,
}

impl Threads {
    /// How many descriptors their requests and idle connections take at most.
    pub fn descriptors(cores: usize) -> usize {
        2 * REQUESTS_MAX * cores.div_ceil(CORES_PER_THREAD)
    }

    /// Each thread calls `prepare` first, and its own threads inherit the effect.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn start(
        buckets: Buckets,
        cores: usize,
        prepare: fn(),
        deliver: &Deliver,
    ) -> io::Result<Threads> {
        let threads = cores.div_ceil(CORES_PER_THREAD);
        for bucket in buckets.own.iter().chain(&*buckets.others) {
            bucket.allow_more_reads(REQUESTS_MAX * threads.saturating_sub(1));
        }

        let mut queues = Vec::new();
        for _ in 0..threads {
            let (sender, mut receiver) = unbounded_channel();
            queues.push(sender);
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .max_blocking_threads(REQUESTS_MAX)
                .thread_name("bucket-io")
                .build()?;
            let (buckets, deliver) = (buckets.clone(), Arc::clone(deliver));
            std::thread::Builder::new()
                .name("bucket".into())
                .spawn(move || {
                    prepare();
                    LocalSet::new().block_on(&runtime, async {
                        while let Some((core, job)) = receiver.recv().await {
                            tokio::task::spawn_local(run(
                                core,
                                job,
                                buckets.clone(),
                                Arc::clone(&deliver),
                            ));
                        }
                    });
                })?;
        }
        Ok(Threads { queues, buckets })
    }
}

async fn run(core: CoreId, job: Job, buckets: Buckets, deliver: Deliver) {
    let mut done = Box::new(job(Rc::new(buckets)).await);
    while let Some(returned) = deliver(core, done) {
        done = returned;
        tokio::time::sleep(FULL_MAILBOX_PAUSE).await;
    }
}

impl Runner for Threads {
    fn run(&self, core: CoreId, job: Job) {
        let is_sent = self.queues[usize::from(core.0) % self.queues.len()]
            .send((core, job))
            .is_ok();
        assert!(is_sent, "the threads outlive the cores");
    }

    fn requests(&self) -> Requests {
        self.buckets.requests()
    }
}
