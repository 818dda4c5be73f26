//! A line of logs in which none stands twice.
//!
//! Who stands in it is a bit for each id that the queue keeps for itself: joining searches nothing, and
//! allocates only when more logs join than ever did. A dropped log stays in line until it is passed
//! over; `retain` takes all of those out before their ids serve again (`dropped`).

use std::collections::VecDeque;

use crate::log::LogId;

/// Logs that wait for something, first come first served.
#[derive(Debug, Default)]
pub(crate) struct LogQueue {
    line: VecDeque<LogId>,
    /// A bit for each id, set while it stands in line.
    members: Vec<u64>,
}

/// The word of `members` that a log's bit is in, and the bit.
fn place(log: LogId) -> (usize, u64) {
    ((log.0 / u64::BITS) as usize, 1 << (log.0 % u64::BITS))
}

impl LogQueue {
    /// Puts a log at the end of the line, unless it stands in it.
    #[inline(always)]
    pub fn push(&mut self, log: LogId) {
        let (word, bit) = place(log);
        if word >= self.members.len() {
            self.members.resize(word + 1, 0);
        }
        if self.members[word] & bit == 0 {
            self.members[word] |= bit;
            self.line.push_back(log);
        }
    }

    /// Takes out the first log.
    pub fn pop(&mut self) -> Option<LogId> {
        let log = self.line.pop_front()?;
        let (word, bit) = place(log);
        self.members[word] &= !bit;
        Some(log)
    }

    /// Takes out every log that `keeps` is false of.
    pub fn retain(&mut self, keeps: impl Fn(&LogId) -> bool) {
        let members = &mut self.members;
        self.line.retain(|log| {
            let stays = keeps(log);
            if !stays {
                let (word, bit) = place(*log);
                members[word] &= !bit;
            }
            stays
        });
    }

    /// Takes out all of them.
    pub fn clear(&mut self) {
        self.retain(|_| false);
    }

    pub fn contains(&self, log: LogId) -> bool {
        let (word, bit) = place(log);
        self.members.get(word).is_some_and(|word| word & bit != 0)
    }

    pub fn len(&self) -> usize {
        self.line.len()
    }

    pub fn is_empty(&self) -> bool {
        self.line.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::prng::Prng;

    use super::*;

    #[test]
    fn a_log_stands_in_line_once_and_may_join_again() {
        let mut queue = LogQueue::default();
        for log in [70, 3, 70, 3, 64] {
            queue.push(LogId(log));
        }
        assert_eq!(queue.pop(), Some(LogId(70)));
        assert!(!queue.contains(LogId(70)) && queue.contains(LogId(3)));
        queue.push(LogId(70));
        queue.retain(|log| *log != LogId(3));
        queue.push(LogId(3));
        let left: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(left, [64, 70, 3].map(LogId));
    }

    /// Held against a list that is searched.
    #[test]
    fn the_members_are_those_in_line() {
        let mut prng = Prng::new(1);
        let (mut queue, mut model) = (LogQueue::default(), Vec::new());
        for _ in 0..10_000 {
            let log = LogId(prng.below(200) as u32);
            match prng.below(20) {
                0..10 => {
                    queue.push(log);
                    if !model.contains(&log) {
                        model.push(log);
                    }
                }
                10..18 => {
                    let first = (!model.is_empty()).then(|| model.remove(0));
                    assert_eq!(queue.pop(), first);
                }
                18 => {
                    queue.retain(|it| it.0 % 7 != log.0 % 7);
                    model.retain(|it| it.0 % 7 != log.0 % 7);
                }
                _ if prng.chance(1, 20) => {
                    queue.clear();
                    model.clear();
                }
                _ => {}
            }
            assert_eq!(queue.len(), model.len());
            assert_eq!(queue.is_empty(), model.is_empty());
            assert_eq!(queue.contains(log), model.contains(&log));
        }
    }
}
