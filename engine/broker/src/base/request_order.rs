//! Which requests of a connection may overtake each other.
//!
//! Kafka takes the next request of a connection when the one before it has been answered. Here they
//! are all begun as they come and only their answers are put in order, so that a pipelining producer
//! is not held up by the disk. What a client can tell the difference by is a request that reads what
//! an earlier one changes: it waits in its socket until that change is there to be seen, and what
//! comes behind it waits with it. Everything else goes on side by side.
//!
//! `apis` has what each API reads and changes. Users, ACLs and quotas count as topics, and Metadata and
//! FindCoordinator change topics because they may create one.
//!
//! JoinGroup and SyncGroup change groups too, and are answered when other members have come, which may
//! be on the same connection: nothing waits for them. A Fetch that waits for records is no change.

/// A kind of state that requests change and read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Topics,
    Records,
    Groups,
    Transactions,
}

/// How many requests of a connection are changing each kind of state, and the one that waits for them.
#[derive(Debug, Default)]
pub struct RequestOrder {
    changing: [u32; 4],
    waiting_for: Option<&'static [State]>,
}

impl RequestOrder {
    /// Whether a request that reads `states` may begin. If not, [`RequestOrder::ended`] says when.
    pub fn may_begin(&mut self, states: &'static [State]) -> bool {
        let may = self.is_settled(states);
        self.waiting_for = (!may).then_some(states);
        may
    }

    /// A change is under way.
    pub fn began(&mut self, state: State) {
        self.changing[state as usize] += 1;
    }

    /// It can be seen now. True when the request that waits may begin.
    pub fn ended(&mut self, state: State) -> bool {
        let changing = &mut self.changing[state as usize];
        assert!(*changing > 0, "a change that ends has begun");
        *changing -= 1;
        let may_begin = self
            .waiting_for
            .is_some_and(|states| self.is_settled(states));
        if may_begin {
            self.waiting_for = None;
        }
        may_begin
    }

    fn is_settled(&self, states: &[State]) -> bool {
        states
            .iter()
            .all(|state| self.changing[*state as usize] == 0)
    }
}

#[cfg(test)]
mod tests;
