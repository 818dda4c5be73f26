//! Collects the pages in which a cluster describes its mirrors. That cluster may be a faulty source.

use std::collections::BTreeSet;

use highwater_client::ClientError;
use highwater_client::calls::Target;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::change::Changed;
use highwater_meta::mirror::{Description, MirroredTopic, PAGE_MAX, Phase, Step};

use crate::MirrorError;
use crate::calls::Request;

/// Twice the default of `partitions_max`.
const PAGES_MAX: usize = 2_000_000_usize.div_ceil(PAGE_MAX);
const BYTES_MAX: usize = 1 << 30;

#[derive(Default)]
struct Pages {
    all: Description,
    count: usize,
    bytes: usize,
}

impl Pages {
    fn add(&mut self, page: Description, bytes: usize) -> Result<(), &'static str> {
        let all = &mut self.all;
        if page.next.is_some() && page.next <= all.next {
            return Err("its description of mirrors repeats a page");
        }
        self.count += 1;
        self.bytes += bytes;
        if self.count > PAGES_MAX || self.bytes > BYTES_MAX {
            return Err("its description of mirrors exceeds 2,000,000 partitions or 1 GiB");
        }
        (all.mirrors, all.next) = (page.mirrors, page.next);
        all.notes.extend(page.notes);
        all.reports.extend(page.reports);
        for topic in page.topics {
            match all
                .topics
                .last_mut()
                .filter(|it| it.link.topic == topic.link.topic)
            {
                Some(begun) if begun.link.id == topic.link.id => {
                    begun.partitions.extend(topic.partitions)
                }
                Some(_) => {}
                None => all.topics.push(topic),
            }
        }
        Ok(())
    }
}

/// All mirrors, and the topics of this one, or of all if the name is empty.
pub async fn describe<R: Runtime>(
    client: &Client<R>,
    mirror: &str,
) -> Result<Description, ClientError> {
    let mut pages = Pages::default();
    pages.all.next = Some(Default::default());
    while let Some((topic, index)) = pages.all.next.clone() {
        let request = Request(mirror, Step::Describe(topic, index));
        let added = match client.call(Target::Any, &request).await? {
            (Changed::Mirrors(page), bytes) => pages.add(*page, bytes),
            _ => Err("its response is no description of mirrors"),
        };
        added.map_err(|reason| ClientError::Protocol {
            address: "the cluster".into(),
            reason: reason.into(),
        })?;
    }
    Ok(pages.all)
}

/// The topics with these names, or all, that are not released yet.
pub fn chosen(all: &Description, names: &[String]) -> Result<Vec<MirroredTopic>, MirrorError> {
    let known = BTreeSet::from_iter(all.topics.iter().map(|it| &it.link.topic));
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        return Err(MirrorError::Other(format!(
            "the mirror has no topic {name:?}; `highwater mirror describe` lists them"
        )));
    }

    let is_chosen = |it: &&MirroredTopic| {
        it.link.phase != Phase::Released && (names.is_empty() || names.contains(&it.link.topic))
    };
    Ok(all.topics.iter().filter(is_chosen).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepted(cursors: impl IntoIterator<Item = i32>, bytes: usize) -> usize {
        let mut pages = Pages::default();
        let page = |index| Description {
            next: Some(("t".into(), index)),
            ..Description::default()
        };
        cursors
            .into_iter()
            .take_while(|it| pages.add(page(*it), bytes).is_ok())
            .count()
    }

    #[test]
    fn a_source_cannot_send_pages_forever() {
        assert_eq!(accepted([1, 2, 2, 3], 1), 2);
        assert_eq!(accepted([1, 2, 1, 3], 1), 2);
        assert_eq!(accepted(0..10_000, 1), 7813);
        assert_eq!(accepted(0..10_000, 64 << 20), 16);
    }
}
