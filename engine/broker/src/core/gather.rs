//! One request that waits for several replies, of partitions or of the coordinators of groups, on
//! whichever cores they are.
//!
//! A request becomes one [`Gather`] on the core of its connection and one message for each other core
//! that has something to reply. Replies for other cores leave at the end of the turn, one message a
//! gather: a mailbox holds fewer messages than a request may have queries. `query` gathers from
//! partitions, `coordinator` from coordinators.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::{CoreId, ErrorCode, Now};
use highwater_port::Outbox;

use crate::base::message::{Message, ReplyTo};
use crate::base::request::HeldRequest;
use crate::base::slab::{Key, Slab};
use crate::core::{Core, Encoder, Respond};

/// The replies to the queries of one request, in the order of the queries.
#[derive(Debug)]
pub struct Replies<R> {
    /// One code for each entry of the request, where the handler looks at entries before it queries
    /// anybody: what it refused is left out of the queries. Else empty.
    pub refused: Vec<ErrorCode>,
    replies: Vec<Option<R>>,
}

impl<R> Replies<R> {
    /// All replies.
    ///
    /// # Panics
    /// When one is missing: a response is encoded only when all are in.
    pub fn iter(&self) -> impl Iterator<Item = &R> {
        let replies = self.replies.iter();
        replies.map(|reply| reply.as_ref().expect("all replies are in"))
    }

    /// The same by value.
    pub fn into_vec(self) -> Vec<R> {
        let replies = self.replies.into_iter();
        replies.map(|it| it.expect("all replies are in")).collect()
    }

    /// Converts each reply.
    pub fn map<T>(self, convert: fn(R) -> T) -> Replies<T> {
        Replies {
            refused: self.refused,
            replies: self.replies.into_iter().map(|it| it.map(convert)).collect(),
        }
    }

    /// The reply to the only query; `None` when everything was refused.
    #[must_use]
    pub fn single(&self) -> Option<&R> {
        assert!(self.replies.len() <= 1, "there was one query at most");
        self.iter().next()
    }
}

/// Takes over a request with all its replies, and responds now or later.
pub type Finish<R> = Box<dyn FnOnce(&mut Core, &mut Outbox<Message>, HeldRequest, Replies<R>)>;

impl HeldRequest {
    /// Sends the response that `encode` writes from `replies`.
    pub fn respond<T>(
        &self,
        core: &mut Core,
        out: &mut Outbox<Message>,
        encode: Encoder<T>,
        replies: &T,
    ) {
        core.respond(&self.request, out, |core, bytes| {
            encode(Respond::new(core, self, bytes), replies)
        });
    }
}

/// A request that waits for replies.
pub struct Gather<R> {
    held: HeldRequest,
    finish: Finish<R>,
    replies: Replies<R>,
    missing: usize,
    deadline_ns: Option<u64>,
    /// Cores that have queries of it.
    pub cores: Vec<CoreId>,
}

impl<R> Gather<R> {
    /// For a request that waits for `queries` replies.
    #[must_use]
    pub fn new(held: HeldRequest, finish: Finish<R>, queries: usize) -> Gather<R> {
        Gather {
            held,
            finish,
            replies: Replies {
                refused: Vec::new(),
                replies: std::iter::repeat_with(|| None).take(queries).collect(),
            },
            missing: queries,
            deadline_ns: None,
            cores: Vec::new(),
        }
    }

    /// The same with a code for each entry of the request.
    #[must_use]
    pub fn with_refused(mut self, refused: Vec<ErrorCode>) -> Gather<R> {
        self.replies.refused = refused;
        self
    }

    /// The request.
    #[must_use]
    pub fn held(&self) -> &HeldRequest {
        &self.held
    }

    /// Sends the response.
    ///
    /// # Panics
    /// When a reply is missing.
    pub fn respond(self, core: &mut Core, out: &mut Outbox<Message>) {
        assert_eq!(self.missing, 0, "all replies are in");
        (self.finish)(core, out, self.held, self.replies);
    }
}

/// Replies that leave together: a gather of another core, and the indexes of its queries.
pub type LeavingReplies<R> = ((CoreId, u64), Vec<(u32, R)>);

/// The gathers of one kind, and replies to those of other cores.
pub struct Gathers<R> {
    open: Slab<Gather<R>>,
    /// Of the open gathers that have one.
    deadlines: BTreeSet<(u64, Key)>,
    leaving: BTreeMap<(CoreId, u64), Vec<(u32, R)>>,
}

impl<R> Default for Gathers<R> {
    fn default() -> Gathers<R> {
        Gathers {
            open: Slab::default(),
            deadlines: BTreeSet::new(),
            leaving: BTreeMap::new(),
        }
    }
}

impl<R> Gathers<R> {
    /// Begins to wait. The key's ticket travels with the queries.
    pub fn open(&mut self, gather: Gather<R>) -> Key {
        self.open.insert(gather)
    }

    /// Requests that wait.
    #[must_use]
    pub fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Puts replies into their places: the gather, when none is missing any more. One that is gone with
    /// its client or its deadline has no place for them.
    pub fn fill(
        &mut self,
        ticket: u64,
        replies: impl IntoIterator<Item = (u32, R)>,
    ) -> Option<Gather<R>> {
        let key = Key::from_ticket(ticket);
        let gather = self.open.get_mut(key)?;
        for (index, reply) in replies {
            let place = &mut gather.replies.replies[index as usize];
            assert!(place.is_none(), "a query has one reply");
            *place = Some(reply);
            gather.missing -= 1;
        }
        if gather.missing > 0 {
            return None;
        }
        self.drop(key)
    }

    /// Nobody waits for it any more.
    pub fn drop(&mut self, key: Key) -> Option<Gather<R>> {
        let gather = self.open.remove(key)?;
        if let Some(at_ns) = gather.deadline_ns {
            self.deadlines.remove(&(at_ns, key));
        }
        Some(gather)
    }

    /// Limits the wait of a gather, unless that is over already.
    pub fn set_deadline(&mut self, key: Key, at_ns: u64) {
        if let Some(gather) = self.open.get_mut(key) {
            assert!(
                gather.deadline_ns.replace(at_ns).is_none(),
                "a gather has one deadline"
            );
            self.deadlines.insert((at_ns, key));
        }
    }

    #[inline]
    pub fn deadline_ns(&self) -> Option<u64> {
        self.deadlines.first().map(|(at_ns, _)| *at_ns)
    }

    /// A gather whose deadline has passed, with `instead` for each missing reply. Call until there is none.
    pub fn pop_overdue(&mut self, now: Now, instead: fn() -> R) -> Option<Gather<R>> {
        let &(_, key) = self
            .deadlines
            .first()
            .filter(|(at_ns, _)| now.reached(*at_ns))?;
        let mut gather = self.drop(key).expect("a deadline ends with its gather");
        for reply in &mut gather.replies.replies {
            reply.get_or_insert_with(instead);
        }
        gather.missing = 0;
        Some(gather)
    }

    /// A reply for another core, which leaves with the others of the turn.
    pub fn leave(&mut self, to: ReplyTo, reply: R) {
        let replies = self.leaving.entry((to.core, to.ticket)).or_default();
        replies.push((to.index, reply));
    }

    /// Another core waits for the replies to one of its gathers no more.
    pub fn forget_leaving(&mut self, core: CoreId, ticket: u64) {
        self.leaving.remove(&(core, ticket));
    }

    /// The replies of the turn for one gather of another core. Call until there are none.
    #[inline]
    pub fn pop_leaving(&mut self) -> Option<LeavingReplies<R>> {
        // Every turn asks, and this check is much cheaper than the removal.
        if self.leaving.is_empty() {
            return None;
        }
        self.leaving.pop_first()
    }
}
