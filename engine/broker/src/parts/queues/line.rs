//! The sessions of one queue, and the order in which it wakes those that wait.

use std::collections::{BTreeMap, VecDeque};

use highwater_groups::Holder;

/// The memory of one session here.
const SESSION_BYTES: usize = 80;

/// One session is woken at a time, so that a record does not cost a message to each.
#[derive(Default)]
pub struct Line {
    /// Those that have visited and not ended, with whether they are in `waiting`.
    sessions: BTreeMap<Holder, bool>,
    waiting: VecDeque<Holder>,
    /// The one whose fetch is held up by a read. It is woken first, even if no record is left.
    reader: Option<Holder>,
    woken: Option<Holder>,
}

impl Line {
    pub fn has_sessions(&self) -> bool {
        !self.sessions.is_empty()
    }

    pub fn bytes(&self) -> usize {
        SESSION_BYTES * self.sessions.len()
    }

    /// Any message of a session answers its wake.
    pub fn heard(&mut self, holder: Holder) {
        self.woken.take_if(|it| *it == holder);
    }

    pub fn visits(&mut self, holder: Holder) {
        self.sessions.entry(holder).or_default();
        self.reader.take_if(|it| *it == holder);
    }

    pub fn wait(&mut self, holder: Holder) {
        if self.sessions.insert(holder, true) != Some(true) {
            self.waiting.push_back(holder);
        }
    }

    /// Returns false if another session waits for the read. That one serves the partition.
    pub fn wait_for_read(&mut self, holder: Holder) -> bool {
        *self.reader.get_or_insert(holder) == holder
    }

    pub fn leave(&mut self, holder: Holder) {
        self.heard(holder);
        self.reader.take_if(|it| *it == holder);
        if self.sessions.remove(&holder) == Some(true) {
            self.waiting.retain(|it| *it != holder);
        }
    }

    /// The session to wake now, if any.
    pub fn wake(&mut self, has_records: impl FnOnce() -> bool) -> Option<Holder> {
        if self.woken.is_some()
            || self.reader.is_none() && (self.waiting.is_empty() || !has_records())
        {
            return None;
        }
        self.woken = self.pop();
        self.woken
    }

    /// The next session that waits.
    pub fn pop(&mut self) -> Option<Holder> {
        self.reader.take().or_else(|| {
            let holder = self.waiting.pop_front()?;
            self.sessions.insert(holder, false);
            Some(holder)
        })
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::CoreId;

    use super::*;

    fn holders() -> [Holder; 3] {
        [1, 2, 3].map(|session| Holder {
            core: CoreId(0),
            session,
        })
    }

    #[test]
    fn sessions_are_woken_in_order_and_one_at_a_time() {
        let ([first, second, _], mut line) = (holders(), Line::default());
        [first, second, first]
            .into_iter()
            .for_each(|it| line.wait(it));
        assert_eq!(line.wake(|| false), None);
        assert_eq!([(); 2].map(|()| line.wake(|| true)), [Some(first), None]);

        line.leave(first);
        assert_eq!(line.wake(|| true), Some(second));
        line.heard(second);
        assert_eq!(line.wake(|| true), None);
        assert!(line.has_sessions());
    }

    #[test]
    fn the_session_that_waits_for_a_read_comes_first_even_without_records() {
        let ([idle, reader, late], mut line) = (holders(), Line::default());
        line.wait(idle);
        assert_eq!(
            [reader, late].map(|it| line.wait_for_read(it)),
            [true, false]
        );
        assert_eq!(line.wake(|| false), Some(reader));
    }
}
