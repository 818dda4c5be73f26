//! The requests that one task waits for, so that none needs a task of its own.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use highwater_base::Now;

use super::link::{Answer, Link};
use super::runtime::Runtime;
use super::signal::unless;
use crate::connection::Response;
use crate::error::ClientError;

/// The resolution of the runtimes' timers.
pub(super) const TICK_NS: u64 = 1_000_000;

struct Request<T> {
    ticket: T,
    answer: Answer,
    deadline_ns: u64,
}

/// `Ok(None)`: the request gets no response, and the socket has taken it.
pub(super) type Outcome = Result<Option<Response>, ClientError>;

pub(super) struct InFlight<T> {
    what: &'static str,
    timeout_ms: u64,
    /// A link responds in order, so only the first of each queue can finish.
    by_link: Vec<VecDeque<Request<T>>>,
}

impl<T> InFlight<T> {
    pub fn new(what: &'static str, timeout_ms: u64) -> Self {
        InFlight {
            what,
            timeout_ms,
            by_link: Vec::new(),
        }
    }

    pub fn push(&mut self, now: Now, ticket: T, answer: Answer) {
        let is_same = |it: &VecDeque<Request<T>>| {
            it.front()
                .is_some_and(|it| Rc::ptr_eq(&it.answer.link, &answer.link))
        };
        let found = self.by_link.iter().position(is_same);
        let at = found
            .or_else(|| self.by_link.iter().position(VecDeque::is_empty))
            .unwrap_or_else(|| {
                self.by_link.push(VecDeque::new());
                self.by_link.len() - 1
            });
        self.by_link[at].push_back(Request {
            ticket,
            answer,
            deadline_ns: now.plus_ms(self.timeout_ms),
        });
    }

    fn firsts(&self) -> impl Iterator<Item = &Request<T>> {
        self.by_link.iter().filter_map(VecDeque::front)
    }

    /// A request that has finished. A late one ends its link.
    pub fn pop(&mut self, now: Now) -> Option<(T, Rc<Link>, Outcome)> {
        let (what, timeout_ms) = (self.what, self.timeout_ms);
        self.by_link.iter_mut().find_map(|queue| {
            let Request {
                answer,
                deadline_ns,
                ..
            } = queue.front()?;
            if now.reached(*deadline_ns) && !answer.is_finished() {
                answer.link.close(ClientError::Timeout { what, timeout_ms });
            }
            let (outcome, link) = (answer.take()?, Rc::clone(&answer.link));
            Some((queue.pop_front()?.ticket, link, outcome))
        })
    }

    fn poll(&self, context: &Context<'_>) -> Poll<()> {
        for request in self.firsts() {
            if request.answer.is_finished() {
                return Poll::Ready(());
            }
            request.answer.register(context);
        }
        Poll::Pending
    }

    /// Waits until a request finishes or is late, `changed` completes, or `deadline_ns` has come.
    pub async fn wait<R: Runtime>(
        &self,
        now: Now,
        deadline_ns: Option<u64>,
        changed: impl Future<Output = ()>,
    ) {
        let woken = unless(changed, poll_fn(|context| self.poll(context)));
        match self
            .firsts()
            .map(|it| it.deadline_ns)
            .chain(deadline_ns)
            .min()
        {
            Some(at) => {
                let wait_ns = at.saturating_sub(now.monotonic_ns).max(TICK_NS);
                R::timeout(Duration::from_nanos(wait_ns), woken).await;
            }
            None => {
                woken.await;
            }
        }
    }
}
