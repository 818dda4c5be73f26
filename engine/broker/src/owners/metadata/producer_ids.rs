//! A core's supply of producer ids. It gets blocks from the controller, so no id is ever used twice.

use std::collections::VecDeque;
use std::ops::Range;

use crate::base::request::Request;
use crate::parts::context::Context;

/// Responds to a request with an id, or with `None` if the controller has not granted a block.
pub type Responder = fn(&mut Context<'_>, &Request, Option<i64>);

/// The unused ids, and the requests that wait for more.
#[derive(Debug, Default)]
pub struct ProducerIds {
    unused: Range<i64>,
    is_refilling: bool,
    /// Each with its deadline, the earliest first.
    waiters: VecDeque<(Request, Responder, u64)>,
}

impl ProducerIds {
    pub fn wait(&mut self, request: Request, respond: Responder, until_ns: u64) {
        self.waiters.push_back((request, respond, until_ns));
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        self.waiters.front().map(|(.., until_ns)| *until_ns)
    }

    /// Responds to the waiters whose time is over. The request for a block goes on.
    pub fn expire(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        while let Some((request, respond, _)) = self.waiters.pop_front_if(|it| now.reached(it.2)) {
            respond(cx, &request, None);
        }
    }

    /// Serves waiters while there are ids. Returns whether the caller has to request a block.
    pub fn serve(&mut self, cx: &mut Context<'_>) -> bool {
        // A block from before a restore has ids that the lost cluster has used.
        if cx.core.image.next_producer_id() - self.unused.end
            > highwater_meta::catalog::PRODUCER_ID_JUMP
        {
            self.unused = 0..0;
        }
        while !self.unused.is_empty()
            && let Some((request, respond, _)) = self.waiters.pop_front()
        {
            respond(cx, &request, self.unused.next());
        }
        !self.waiters.is_empty() && !std::mem::replace(&mut self.is_refilling, true)
    }

    pub fn refill(&mut self, block: Range<i64>) {
        assert!(self.is_refilling && self.unused.is_empty());
        (self.unused, self.is_refilling) = (block, false);
    }

    pub fn refill_failed(&mut self, cx: &mut Context<'_>) {
        self.is_refilling = false;
        for (request, respond, _) in self.waiters.drain(..) {
            respond(cx, &request, None);
        }
    }
}
