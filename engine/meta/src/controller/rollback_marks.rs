//! Decides on the marks of rollbacks.

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, TopicId};

use super::refuse;
use crate::change::ChangeError;
use crate::image::Image;
use crate::image::mirrors::MirrorRecord;
use crate::mirror::returns::{Mark, SPANS_MAX};
use crate::mirror::{Description, Key, PAGE_MAX};

pub(super) fn marks(keys: &[Key], image: &Image) -> Description {
    let stored = |key: &Key| Some((*key, image.mirrors.marks.get(key)?.clone()));
    Description {
        marks: keys.iter().take(PAGE_MAX).filter_map(stored).collect(),
        ..Description::default()
    }
}

/// Returns `None` for a repeated request.
pub(super) fn next_mark(
    key: Key,
    mark: &Mark,
    image: &Image,
) -> Result<Option<MirrorRecord>, ChangeError> {
    let topic = image.topic(TopicId(key.0));
    if topic.is_none_or(|it| key.1 as u32 >= it.partitions) {
        return refuse(
            ErrorCode::InvalidRequest,
            "the partition of the mark does not exist",
        );
    }
    if mark.spans.len() > SPANS_MAX {
        let message = format!(
            "the mark has {} spans; allowed are {SPANS_MAX}",
            mark.spans.len()
        );
        return refuse(ErrorCode::InvalidRequest, message);
    }

    let stored = image.mirrors.marks.get(&key);
    if follows(stored, mark) {
        Ok(Some(MirrorRecord::Mark(key, mark.clone())))
    } else if stored == Some(mark) {
        Ok(None)
    } else {
        refuse(
            ErrorCode::InvalidUpdateVersion,
            "another rollback has changed the mark",
        )
    }
}

fn follows(stored: Option<&Mark>, mark: &Mark) -> bool {
    mark.version.checked_sub(1) == Some(stored.map_or(0, |it| it.version)) || mutant("X37")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_next_version_replaces_a_mark() {
        let [none, first, second, third] = [0, 1, 2, 3].map(|version| Mark {
            version,
            ..Mark::default()
        });
        assert!(follows(None, &first) && follows(Some(&first), &second));
        assert!(
            !follows(None, &none)
                && !follows(Some(&first), &first)
                && !follows(Some(&first), &third)
        );
    }
}
