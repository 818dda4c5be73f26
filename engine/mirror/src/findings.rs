//! What the duties of one node have found, as its part of a mirror's account.

use std::collections::BTreeMap;

use highwater_meta::mirror::account::{Entry, Report, Subject, Weight, limited};

use crate::MirrorError;

/// The kinds of work whose entries concern no single partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Duty {
    Source,
    Topics,
    Settings,
    Security,
    Visibility,
    Groups,
    GroupSettings,
    GroupRemovals,
}

impl Duty {
    fn subject(self) -> Subject {
        match self {
            Duty::Source => Subject::Records,
            Duty::Topics | Duty::Visibility => Subject::Topics,
            Duty::Settings | Duty::GroupSettings => Subject::Settings,
            Duty::Security => Subject::Rights,
            Duty::Groups | Duty::GroupRemovals => Subject::Groups,
        }
    }
}

/// The result of a duty's last round. After a failure, that of the round before it still holds.
#[derive(Debug, Default)]
struct Finding {
    entries: Vec<Entry>,
    at_ms: Option<i64>,
    failure: Option<Entry>,
}

impl Finding {
    fn all(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().chain(&self.failure)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Findings(BTreeMap<Duty, Finding>);

impl Findings {
    /// Takes the result of a round. Returns the faults that are new.
    pub fn add(
        &mut self,
        duty: Duty,
        now_ms: i64,
        result: Result<Vec<Entry>, MirrorError>,
    ) -> Vec<Entry> {
        let finding = self.0.entry(duty).or_default();
        let former = Vec::from_iter(finding.all().cloned());
        match result {
            Ok(entries) => {
                *finding = Finding {
                    entries: limited(entries),
                    at_ms: Some(now_ms),
                    failure: None,
                };
            }
            Err(error) => finding.failure = Some(error.entry(duty.subject())),
        }

        let is_new_fault = |it: &&Entry| it.weight == Weight::Fault && !former.contains(it);
        finding.all().filter(is_new_fault).cloned().collect()
    }

    /// Another node has this duty now.
    pub fn forget(&mut self, duty: Duty) {
        self.0.remove(&duty);
    }

    /// Whether some request has failed, perhaps for outdated credentials.
    pub fn has_failures(&self) -> bool {
        let mut entries = self.0.values().flat_map(Finding::all);
        entries.any(|it| it.is_unknown && it.weight != Weight::Note)
    }

    pub fn report(&self, mirror: &str, node: i32, at_ms: i64) -> Report {
        let done_ms = |duty| self.0.get(&duty).and_then(|it| it.at_ms);
        Report {
            mirror: mirror.to_owned(),
            node,
            at_ms,
            topics_ms: done_ms(Duty::Settings).and(done_ms(Duty::Topics)),
            groups_ms: done_ms(Duty::Groups),
            entries: limited(self.0.values().flat_map(Finding::all).cloned().collect()),
        }
    }
}
