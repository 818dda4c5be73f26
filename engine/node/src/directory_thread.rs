//! The thread that lists and removes files for an erasure. Its calls block, so no core may make them.

use std::path::Path;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use highwater_base::CoreId;
use highwater_broker::erasure::{DirectoryJob, DirectoryRunner};
use highwater_broker::message::Message;
use highwater_reactor::OsBootDisk;

use crate::boot::BootError;
use crate::ops::Shards;

const FULL_MAILBOX_PAUSE: Duration = Duration::from_millis(10);

/// The queue needs no limit of its own, because each core has only a few requests under way.
#[derive(Debug)]
struct DirectoryThread(Sender<(CoreId, DirectoryJob)>);

impl DirectoryRunner for DirectoryThread {
    fn run(&self, core: CoreId, job: DirectoryJob) {
        if self.0.send((core, job)).is_err() {
            tracing::error!("the directory thread has ended, so an erasure gets no response");
        }
    }
}

/// `shards` is set once the cores run.
pub(crate) fn start(
    data_dir: &Path,
    shards: &Arc<OnceLock<Shards>>,
) -> Result<Arc<dyn DirectoryRunner>, BootError> {
    let (sender, jobs) = channel::<(CoreId, DirectoryJob)>();
    let (data_dir, shards) = (data_dir.to_owned(), Arc::clone(shards));
    let work = move || {
        highwater_reactor::lower_priority();
        for (core, job) in jobs {
            let result = job(&mut OsBootDisk::new(&data_dir, false));
            let mut message = Message::Erasure(Box::new(result));
            while let Err(full) = shards.wait().post.send(core, message) {
                message = full.0;
                #[allow(clippy::disallowed_methods)] // Only erasures wait for this thread.
                std::thread::sleep(FULL_MAILBOX_PAUSE);
            }
        }
    };
    std::thread::Builder::new()
        .name("directory".into())
        .spawn(work)
        .map_err(BootError::of)?;
    Ok(Arc::new(DirectoryThread(sender)))
}
