//! Decides on the requests about mirrors.

mod ledger;

use highwater_base::{ErrorCode, TopicId};
use highwater_wire::answer_text::shortened;

use super::configure::check_configs;
use super::mirrored_topics::{adopt, set_phase};
use super::rollback_marks::{marks, next_mark};
use super::{Controller, refuse};
use crate::change::{ChangeError, Changed};
use crate::image::mirrors::MirrorRecord;
use crate::image::{Image, is_topic_name};
use crate::mirror::settings::LOCAL_KEYS;
use crate::mirror::{Checkpoint, Definition, Key, Link, Loss, MIRRORS_MAX, State, Step};
use crate::record::MetadataRecord;

const TEXT_BYTES_MAX: usize = 4096;

impl Controller {
    pub(super) fn mirror(
        &mut self,
        name: &str,
        step: &Step,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<Changed, ChangeError> {
        let known = || known(name, image);

        let topic_of = |(id, partition): &Key| {
            image
                .topic(TopicId(*id))
                .filter(|it| (*partition as u32) < it.partitions)
                .and_then(|it| active(name, &it.name, image))
        };
        let found = |page| Ok(Changed::Mirrors(Box::new(page)));
        let log = |record: MirrorRecord| records.push(record.into());
        match step {
            Step::Describe(topic, index) => {
                return found(self.mirror_reports.describe(name, (topic, *index), image));
            }
            Step::Marks(keys) => return found(marks(keys, image)),
            Step::Ledger(book, first) => return found(ledger::read(name, *book, *first, image)),
            Step::Origins(ids) => return found(ledger::topic_origins(name, ids, image)),
            Step::Amend(book, all) => ledger::amend(&known()?.name, *book, all, image, records)?,
            Step::Mark(key, mark) => next_mark(*key, mark, image)?.into_iter().for_each(log),
            Step::Define {
                definition,
                replaces,
            } => {
                define(definition, *replaces, image, records)?;
                self.mirror_reports.clear_notes(name, image);
            }
            Step::SetState(state) => MirrorRecord::of_definition(Definition {
                state: *state,
                ..known()?.clone()
            })
            .for_each(log),
            Step::Delete => delete(name, image, records)?,
            Step::AcceptLoss(topics) => {
                let is_chosen = |key: &Key| {
                    topic_of(key).is_some_and(|it| topics.is_empty() || topics.contains(&it.topic))
                };
                accepted_losses(image, is_chosen).for_each(log);
            }
            Step::SetPhase(topics, phase) => {
                for it in topics.iter().filter_map(|it| active(name, it, image)) {
                    set_phase(it, *phase, image, records);
                }
            }
            Step::Checkpoints(all) => all
                .iter()
                .filter(|(key, _)| topic_of(key).is_some())
                .filter_map(|(key, it)| merged(*key, it, image))
                .for_each(log),
            Step::Report(all) => all
                .iter()
                .filter(|(key, _)| topic_of(key).is_some())
                .for_each(|(key, it)| self.mirror_reports.add(*key, it, image)),
            Step::Notes(node, notes) => self.mirror_reports.add_notes(name, *node, notes, image),
            Step::Account(report) => self.mirror_reports.add_account(name, report, image),
            Step::Topic(topic) => self.follow_topic(known()?, topic, image, records)?,
            Step::Adopt(link) => take_over(known()?, link, image, records)?,
            Step::Rebuild(topic, former) => {
                self.rebuild_topic(known()?, topic, *former, image, records)?
            }
        }
        Ok(Changed::Done)
    }
}

fn known<'a>(name: &str, image: &'a Image) -> Result<&'a Definition, ChangeError> {
    image.mirrors.definitions.get(name).ok_or_else(|| {
        ChangeError::new(
            ErrorCode::ResourceNotFound,
            "no such mirror; `highwater mirror list` shows them",
        )
    })
}

fn active<'a>(name: &str, topic: &str, image: &'a Image) -> Option<&'a Link> {
    image.mirrors.active(topic).filter(|it| it.mirror == name)
}

fn define(
    definition: &Definition,
    replaces: bool,
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> Result<(), ChangeError> {
    check_definition(definition, replaces, image)?;
    // The ledger comes first, because a mirror without one counts as one of release 0.4.0.
    if !image.mirrors.definitions.contains_key(&definition.name) {
        ledger::begin(&definition.name, image, records);
    }
    records.extend(MirrorRecord::of_definition(definition.clone()).map(Into::into));
    Ok(())
}

fn take_over(
    mirror: &Definition,
    link: &Link,
    image: &Image,
    records: &mut Vec<MetadataRecord>,
) -> Result<(), ChangeError> {
    adopt(mirror, link, image, records)?;
    if records.is_empty() {
        return Ok(());
    }
    ledger::note_takeover(&mirror.name, link.id, image, records)
}

fn delete(name: &str, image: &Image, records: &mut Vec<MetadataRecord>) -> Result<(), ChangeError> {
    if let Some(link) = image
        .mirrors
        .links
        .keys()
        .find_map(|it| active(name, it, image))
    {
        return refuse(
            ErrorCode::PolicyViolation,
            format!(
                "it still has the topic {}; promote it or fail over",
                link.topic
            ),
        );
    }
    records.push(MirrorRecord::Deleted(name.to_owned()).into());
    ledger::clear(name, image, records);
    Ok(())
}

fn accepted_losses(
    image: &Image,
    is_chosen: impl Fn(&Key) -> bool,
) -> impl Iterator<Item = MirrorRecord> {
    let all = image.mirrors.checkpoints.iter();
    all.filter(move |(key, it)| it.loss == Loss::Found && is_chosen(key))
        .map(|(key, it)| {
            MirrorRecord::Checkpoint(
                *key,
                Checkpoint {
                    stop: String::new(),
                    loss: Loss::Accepted,
                    ..*it
                },
            )
        })
}

/// A copier may have worked from an older checkpoint. Its verdict counts only if that made no difference.
/// Returns `None` if nothing changes.
fn merged(key: Key, sent: &Checkpoint, image: &Image) -> Option<MirrorRecord> {
    let stored = image
        .mirrors
        .checkpoints
        .get(&key)
        .cloned()
        .unwrap_or_default();
    let mut it = stored.clone();
    if sent.stop.is_empty() {
        if (it.loss, sent.loss) == (Loss::Accepted, Loss::None) && sent.current_ms > it.current_ms {
            it.loss = Loss::None;
        }
    } else if sent.epoch >= it.epoch && (it.loss, sent.loss) != (Loss::Accepted, Loss::Found) {
        (it.stop, it.loss) = (shortened(sent.stop.clone()), sent.loss);
    }
    it.epoch = it.epoch.max(sent.epoch);
    it.current_ms = it.current_ms.max(sent.current_ms);
    it.agreed_end = it.agreed_end.max(sent.agreed_end);
    (it != stored).then_some(MirrorRecord::Checkpoint(key, it))
}

fn check_definition(it: &Definition, replaces: bool, image: &Image) -> Result<(), ChangeError> {
    let all = &image.mirrors.definitions;
    let settings = Vec::from_iter(
        it.settings
            .iter()
            .map(|(key, value)| (key.clone(), Some(value.clone()))),
    );
    check_configs(&settings, image)?;
    let texts = [
        &it.source,
        &it.topics,
        &it.excluded,
        &it.groups,
        &it.accepted_losses,
    ]
    .into_iter()
    .chain(it.settings.iter().flat_map(|(key, value)| [key, value]));
    let problem = if !is_topic_name(&it.name) {
        "a name may have 1 to 249 of the characters a-z A-Z 0-9 . _ -".into()
    } else if !it.credentials.is_empty() && !is_topic_name(&it.credentials) {
        format!(
            "the credentials are {:?}; allowed is the name of a file in mirror_dir, without a directory",
            it.credentials
        )
    } else if it.sets(LOCAL_KEYS) {
        format!("a mirror cannot set {LOCAL_KEYS}; set it on a topic")
    } else if texts.map(String::len).sum::<usize>() > TEXT_BYTES_MAX {
        format!(
            "the source, the patterns and the settings may have {TEXT_BYTES_MAX} bytes together"
        )
    } else {
        match all.get(&it.name) {
            Some(known) if !replaces && known.state == State::Finished => {
                "it has finished; delete it, or choose another name".into()
            }
            Some(known) if !replaces && known != it => {
                "it exists with other options; pass --replace to change them".into()
            }
            None if all.len() >= MIRRORS_MAX => {
                format!("the cluster has {MIRRORS_MAX} mirrors; delete one")
            }
            _ => return Ok(()),
        }
    };
    refuse(ErrorCode::InvalidRequest, problem)
}
