//! Segment files that retention took, until they are removed.
//!
//! Another core may have been told the name of one, for an answer that it gathers from several cores, and
//! open it only when the last of them has reported. So a file stays for a second under its name, much
//! longer than one core waits for another. Kafka does the same (`file.delete.delay.ms`). Nothing depends on
//! it: a reader that comes too late loses its connection, and a crash leaves a file that recovery removes.

use std::collections::VecDeque;

use highwater_base::Now;
use highwater_base::mutants::mutant;

use crate::outbox::Outbox;
use crate::shutdown::Shutdown;
use crate::store::Store;

const DELAY_MS: u64 = 1_000;

/// Files to remove, oldest first. There are never more than segments.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    /// Of this turn.
    new: Vec<String>,
    /// When each is due.
    waiting: VecDeque<(u64, String)>,
}

impl Removals {
    pub fn push(&mut self, path: String) {
        self.new.push(path);
    }

    /// The name is wanted for another file: its removal is up to the caller, if it was due.
    pub fn take(&mut self, path: &str) -> bool {
        let known = self.new.len() + self.waiting.len();
        self.new.retain(|it| it != path);
        self.waiting.retain(|(_, it)| it != path);
        self.new.len() + self.waiting.len() < known
    }

    /// A log is dropped, and another one may soon have files with the same names: the removal of those in
    /// its directory is up to the caller.
    pub fn take_within(&mut self, directory: &str) -> Vec<String> {
        let is_within = |path: &&String| {
            let rest = path.strip_prefix(directory);
            rest.is_some_and(|rest| rest.starts_with('/')) && !mutant("S97")
        };
        let waiting = self.waiting.iter().map(|(_, path)| path);
        let paths = Vec::from_iter(waiting.chain(&self.new).filter(is_within).cloned());
        if !paths.is_empty() {
            self.new.retain(|path| !is_within(&path));
            self.waiting.retain(|(_, path)| !is_within(&path));
        }
        paths
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        self.waiting.front().map(|(due_at_ns, _)| *due_at_ns)
    }

    /// Removes all of them now: nobody reads any more.
    pub fn remove_all(&mut self, outbox: &mut Outbox) {
        let waiting = self.waiting.drain(..).map(|(_, path)| path);
        waiting
            .chain(self.new.drain(..))
            .for_each(|path| outbox.remove(path));
    }
}

impl Store {
    /// Removes a file or directory that readers may still open.
    pub(crate) fn remove_later(&mut self, path: String) {
        match self.shutdown {
            Shutdown::Serving => self.removals.push(path),
            _ => self.outbox.remove(path),
        }
    }

    /// Removes files whose time has come.
    pub(crate) fn remove_due_files(&mut self, now: Now) {
        let removals = &mut self.removals;
        let due_at_ns = now.plus_ms(DELAY_MS);
        let new = removals.new.drain(..).map(|path| (due_at_ns, path));
        removals.waiting.extend(new);
        while removals
            .deadline_ns()
            .is_some_and(|due_at_ns| now.reached(due_at_ns))
        {
            let (_, path) = removals.waiting.pop_front().expect("looked at just now");
            self.outbox.remove(path);
        }
    }
}
