//! The fetches of one connection to a source. In a session (KIP-227), a request and its response name only
//! the partitions that have changed.

use std::collections::BTreeMap;
use std::rc::Rc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, TopicId};
use highwater_client::ClientError;
use highwater_client::connection::{RequestHead, Response};
use highwater_client::driver::{Link, Runtime};
use highwater_meta::mirror::Key;
use highwater_wire::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, PartitionData,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use crate::MirrorError;
use crate::calls::TIMEOUT;
use crate::cursor::Identity;

/// The last version of Fetch that names topics.
const FETCH_BY_NAME: i16 = 12;
const WAIT_MS: i32 = 250;
/// The epochs of a request that opens a session, and of one that wants none.
const OPENS: i32 = 0;
const SESSIONLESS: i32 = -1;

/// A partition, and the offset to fetch from.
pub(crate) type Wanted = (Rc<Identity>, i64);

/// What a response says of one partition.
pub(crate) enum Row<'a> {
    Changed(PartitionData<'a>),
    /// It has no records in the response, and its offsets are those of its last row.
    Unchanged,
    /// The source has throttled the request, or lost the session.
    Unknown,
}

/// The state of the fetches on one connection.
#[derive(Debug, Default)]
pub(crate) struct Fetcher {
    id: i32,
    epoch: i32,
    version: i16,
    /// What the source remembers.
    known: BTreeMap<Key, Wanted>,
}

/// The partitions that one request names.
#[derive(Debug, Default)]
struct Difference {
    changed: Vec<Wanted>,
    forgotten: Vec<Wanted>,
}

fn topics_of(partitions: &[Wanted]) -> impl Iterator<Item = (&Identity, &[Wanted])> {
    let runs = partitions.chunk_by(|(one, _), (next, _)| one.key.0 == next.key.0);
    runs.map(|run| (&*run[0].0, run))
}

impl Fetcher {
    /// For a few fetches, which are not worth a session.
    pub fn sessionless() -> Fetcher {
        Fetcher {
            epoch: SESSIONLESS,
            ..Fetcher::default()
        }
    }

    /// Whether the source would send this partition only if it changes.
    pub fn remembers(&self, key: Key) -> bool {
        self.epoch > 0 && self.known.contains_key(&key)
    }

    fn plan(&mut self, wanted: &[Wanted], version: i16) -> Difference {
        // A session names its topics either by id or by name.
        if std::mem::replace(&mut self.version, version) != version {
            self.epoch = self.epoch.min(OPENS);
        }
        let all = wanted.iter().map(|it| (it.0.key, it.clone()));
        let mut former = std::mem::replace(&mut self.known, all.collect());
        if self.epoch <= OPENS {
            former.clear();
        }

        let is_changed = |(identity, offset): &&Wanted| {
            let known = former.remove(&identity.key);
            known.is_none_or(|(it, known)| {
                (it.source_epoch, known) != (identity.source_epoch, *offset)
            })
        };
        let changed = wanted.iter().filter(is_changed).cloned().collect();
        let forgotten = former.into_values().collect();
        Difference { changed, forgotten }
    }

    fn encode(
        &self,
        it: &Difference,
        bytes_max: usize,
        waits: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        let row_of = |(identity, offset): &Wanted| FetchPartition {
            partition: identity.key.1,
            current_leader_epoch: identity.source_epoch,
            fetch_offset: *offset,
            // The limit of the request changes often, and this one is part of the session.
            partition_max_bytes: i32::MAX,
            ..Default::default()
        };
        let rows = topics_of(&it.changed)
            .map(|(topic, run)| (topic, Vec::from_iter(run.iter().map(row_of))));
        let rows = Vec::from_iter(rows);
        let topics = Vec::from_iter(rows.iter().map(|(identity, partitions)| FetchTopic {
            topic: &identity.topic,
            topic_id: identity.source_id,
            partitions: Array::from(partitions),
        }));

        let indexes = topics_of(&it.forgotten)
            .map(|(topic, run)| (topic, Vec::from_iter(run.iter().map(|it| it.0.key.1))));
        let indexes = Vec::from_iter(indexes);
        let forgotten =
            Vec::from_iter(indexes.iter().map(|(identity, partitions)| ForgottenTopic {
                topic: &identity.topic,
                topic_id: identity.source_id,
                partitions: Array::from(partitions),
            }));

        FetchRequest {
            max_wait_ms: WAIT_MS,
            min_bytes: waits.into(),
            max_bytes: bytes_max as i32,
            isolation_level: i8::from(!mutant("X02")),
            session_id: self.id,
            session_epoch: self.epoch,
            topics: Array::from(&topics),
            forgotten_topics_data: Array::from(&forgotten),
            ..Default::default()
        }
        .encode(self.version, out)
    }

    /// Fetches the committed records of partitions, by topic id if the source allows. [`Fetcher::rows`]
    /// has to follow, unless the link ends.
    pub async fn fetch<R: Runtime>(
        &mut self,
        link: &Rc<Link>,
        wanted: &[Wanted],
        bytes_max: usize,
        waits: bool,
    ) -> Result<Response, ClientError> {
        let has_ids = wanted.iter().all(|(it, _)| !it.source_id.is_zero()) && !mutant("X05");
        let version = link.version(ApiKey::Fetch, FETCH_BY_NAME + i16::from(has_ids))?;
        let difference = self.plan(wanted, version);

        let head = RequestHead::new(ApiKey::Fetch, version);
        let answer = link.send(head, |out| self.encode(&difference, bytes_max, waits, out))?;
        link.within::<R>(TIMEOUT, "Fetch", answer).await
    }

    /// Takes the session id of a response, which is 0 if the source has none for this connection.
    fn advance(&mut self, id: i32) {
        (self.id, self.epoch) = match (self.epoch, id) {
            (SESSIONLESS, _) => (0, SESSIONLESS),
            (_, 0) => (self.id, OPENS),
            (epoch, _) => (id, epoch.checked_add(1).unwrap_or(1)),
        };
    }

    /// The row of each partition that was wanted.
    pub fn rows<'a>(
        &mut self,
        response: &'a Response,
        wanted: &[Wanted],
    ) -> Result<Vec<Row<'a>>, MirrorError> {
        let parsed = FetchResponse::parse(response.version, &response.body).map_err(|it| {
            MirrorError::Other(format!(
                "the source's response to Fetch cannot be decoded: {it}"
            ))
        })?;
        let has_lost_session = matches!(
            ErrorCode::from_code(parsed.error_code),
            Some(
                ErrorCode::FetchSessionIdNotFound
                    | ErrorCode::InvalidFetchSessionEpoch
                    | ErrorCode::FetchSessionTopicIdError
            )
        );
        // A source that rejects a new session in this way would be asked again without end.
        if has_lost_session && self.epoch > OPENS {
            self.advance(0);
            return Ok(wanted.iter().map(|_| Row::Unknown).collect());
        }
        ClientError::check("Fetch", parsed.error_code, None).map_err(MirrorError::Source)?;

        let rows = parsed.responses.iter().flat_map(|topic| {
            let rows = topic.partitions.iter();
            rows.map(move |it| ((topic.topic, topic.topic_id, it.partition_index), it))
        });
        let mut found = BTreeMap::from_iter(rows.take(wanted.len()));
        let is_throttled = parsed.throttle_time_ms > 0 && found.is_empty();
        let omits_unchanged = self.epoch > OPENS && !is_throttled;
        self.advance(parsed.session_id);

        let rows = wanted.iter().map(|(it, _)| {
            let key = match response.version > FETCH_BY_NAME {
                true => ("", it.source_id, it.key.1),
                false => (&it.topic[..], TopicId::ZERO, it.key.1),
            };
            match found.remove(&key) {
                Some(data) => Row::Changed(data),
                None if omits_unchanged => Row::Unchanged,
                None => Row::Unknown,
            }
        });
        Ok(rows.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The partitions that the request names, and those that it forgets.
    fn request(fetcher: &mut Fetcher, offsets: &[(i32, i64)], response_id: i32) -> [Vec<i32>; 2] {
        let wanted = Vec::from_iter(offsets.iter().map(|(partition, offset)| {
            let identity = Identity {
                key: ([1; 16], *partition),
                ..Identity::default()
            };
            (Rc::new(identity), *offset)
        }));
        let Difference { changed, forgotten } = fetcher.plan(&wanted, FETCH_BY_NAME);
        fetcher.advance(response_id);
        [changed, forgotten].map(|rows| rows.iter().map(|(it, _)| it.key.1).collect())
    }

    #[test]
    fn a_request_in_a_session_names_only_what_has_changed() {
        let fetcher = &mut Fetcher::default();
        assert_eq!(
            request(fetcher, &[(0, 5), (1, 5), (2, 5)], 7),
            [vec![0, 1, 2], vec![]]
        );
        assert_eq!(request(fetcher, &[(0, 5), (1, 5), (2, 5)], 7), [[0; 0]; 2]);
        assert_eq!(
            request(fetcher, &[(1, 6), (2, 5), (3, 0)], 0),
            [vec![1, 3], vec![0]]
        );
        assert_eq!(
            request(fetcher, &[(1, 6), (2, 5)], 8),
            [vec![1, 2], vec![]],
            "the session was lost"
        );
    }
}
