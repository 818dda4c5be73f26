//! Stores the owner of some work in the same change that orders the work, and removes it with the work.

use std::collections::BTreeSet;

use highwater_base::ErrorCode;
use highwater_base::mutants::mutant;

use super::{Controller, refuse};
use crate::change::{Change, ChangeError, ChangeOutcome, ConfigChange};
use crate::config::group::DEAD_LETTER_TOPIC;
use crate::image::Image;
use crate::image::delegations::{Owner, Work};
use crate::mirror::Step;
use crate::record::MetadataRecord;

/// The login groups of all owners of dead letters. Every core holds them.
pub(super) const GROUPS_BYTES_MAX: usize = 4 << 20;

/// Some work, and its owner after a change.
type Assignment<'a> = (Work, &'a str, Option<&'a Owner>);

impl Controller {
    pub(super) fn decide_with_owners(
        &mut self,
        change: &Change,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> ChangeOutcome {
        let (owner, change) = match change {
            Change::Owned(owner, inner) if inner.orders_work() => (Some(&**owner), &**inner),
            _ => (None, change),
        };
        let outcome = self.decide(change, image, records);

        let mut assignments = match change {
            Change::Mirror(name, step) if !records.is_empty() => {
                Vec::from_iter(of_mirror(name, step, owner, image))
            }
            Change::Configure { changes, .. } => of_groups(changes, records, owner),
            _ => return outcome,
        };
        assignments.retain(|(work, name, owner)| image.delegations.owner(*work, name) != *owner);
        if let Err(error) = check_room(&assignments, image) {
            records.clear();
            return vec![Err(error); outcome.len()];
        }

        // Cores apply one record at a time, and the work must not run without its owner in between.
        let (mut ordered, mut removals) = (Vec::new(), Vec::new());
        for (work, name, owner) in assignments {
            let list = if owner.is_some() {
                &mut ordered
            } else {
                &mut removals
            };
            list.push(MetadataRecord::of_owner(work, name, owner));
        }
        ordered.append(records);
        ordered.append(&mut removals);
        *records = ordered;
        outcome
    }
}

fn of_mirror<'a>(
    name: &'a str,
    step: &'a Step,
    owner: Option<&'a Owner>,
    image: &Image,
) -> Option<Assignment<'a>> {
    match step {
        Step::Define {
            definition,
            replaces,
        } => {
            // Repeating a creation changes nothing, whoever does it.
            let is_repeated = !replaces && image.mirrors.definitions.contains_key(&definition.name);
            (!is_repeated).then_some((Work::Mirror, &definition.name, owner))
        }
        Step::Delete => Some((Work::Mirror, name, None)),
        _ => None,
    }
}

fn of_groups<'a>(
    changes: &[ConfigChange],
    accepted: &'a [MetadataRecord],
    owner: Option<&'a Owner>,
) -> Vec<Assignment<'a>> {
    let directed = BTreeSet::from_iter(
        changes
            .iter()
            .filter_map(ConfigChange::directs_dead_letters),
    );
    let mut assignments = Vec::new();
    for record in accepted {
        let MetadataRecord::GroupConfig { group, config } = record else {
            continue;
        };
        let has_topic = config
            .iter()
            .any(|(key, topic)| key == DEAD_LETTER_TOPIC.name && !topic.is_empty());
        if !has_topic {
            assignments.push((Work::DeadLetters, &group[..], None));
        } else if directed.contains(&group[..]) || mutant("D04") {
            assignments.push((Work::DeadLetters, &group[..], owner));
        }
    }
    assignments
}

fn check_room(assignments: &[Assignment<'_>], image: &Image) -> Result<(), ChangeError> {
    let size = |owner: Option<&Owner>| owner.map_or(0, |it| it.groups.len());
    let (mut added, mut freed) = (0, 0);
    for (work, name, owner) in assignments
        .iter()
        .filter(|(work, ..)| *work == Work::DeadLetters)
    {
        added += size(*owner);
        freed += size(image.delegations.owner(*work, name));
    }

    let stored = image
        .delegations
        .owners(Work::DeadLetters)
        .map(|owner| owner.groups.len());
    if added <= freed || stored.sum::<usize>() + added - freed <= GROUPS_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "the logins that have set {} may have {GROUPS_BYTES_MAX} bytes of groups together; set it as a \
         user without groups from a token or certificate",
        DEAD_LETTER_TOPIC.name
    );
    refuse(ErrorCode::PolicyViolation, message)
}
