//! What the operations thread has of the process, beside what the cores answer: the way to them, and
//! the kernel's figures.

use highwater_base::CoreId;
use highwater_broker::message::Message;
use highwater_ops::figures::ProcessFigures;
use highwater_ops::{Cores, OpenQuestion};
use highwater_reactor::OutsidePost;

use crate::logging;

/// The way from the operations thread to the shards.
#[derive(Clone, Debug)]
pub struct Shards {
    pub post: OutsidePost<Message>,
    pub cores: u16,
}

impl Cores for Shards {
    fn count(&self) -> u16 {
        self.cores
    }

    fn send(&self, core: u16, question: OpenQuestion) -> bool {
        let message = Message::Ops(question);
        self.post.send(CoreId(core), message).is_ok()
    }
}

/// The kernel's figures of the process.
#[must_use]
pub fn process_figures() -> ProcessFigures {
    let used = highwater_reactor::process_use();
    let drivers = highwater_reactor::drivers_in_use();
    ProcessFigures {
        resident_bytes: used.resident_bytes,
        open_descriptors: used.open_descriptors,
        descriptors_max: used.descriptors_max,
        cpu_seconds: used.cpu_seconds,
        threads: used.threads,
        log_lines_lost: logging::lost_lines(),
        uses_io_uring: drivers.io_uring > 0,
        uses_epoll: drivers.epoll > 0,
    }
}
