//! A response that lists topics, with the reply to one query for each of their partitions.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use highwater_base::{ErrorCode, TopicId};
use highwater_wire::EncodeError;
use highwater_wire::array::UnreadArray;

use super::{Rows, Slice};
use crate::base::message::QueryResult;
use crate::base::partition_table::TopicEntry;
use crate::base::request::Request;
use crate::core::access::Permit;
use crate::core::gather::Finish;
use crate::core::{Core, Encoded};
use crate::parts::query::{QUERIES_MAX, TopicQuery};

/// The topics and partitions of one slice.
const SLICE_ENTRIES: usize = 512;
/// The bytes of a request that one slice reads.
const READ_BYTES: usize = 16 << 10;
/// Its partitions take about this multiple of their size in the request.
const DECODED_FACTOR: usize = 4;
/// The topics and partitions of the image that one slice reads.
const LISTED_ENTRIES: usize = 2048;
/// The memory of a topic or a partition, until it is encoded and afterwards.
const ENTRY_BYTES: usize = 64;

/// A partition in the request of one API, and the layout of that API's response.
pub trait QueriedPartition: Sized + 'static {
    /// Whether a topic has a row even if none of its partitions has one.
    const LISTS_EMPTY_TOPICS: bool;

    /// Applies the rules for a whole request, when all its topics have been read.
    fn check(topics: &mut Vec<QueriedTopic<Self>>);

    fn query(&self, topic: Result<Permit<TopicId>, ErrorCode>) -> TopicQuery;

    /// Adds the partition's row, if it has one.
    fn encode(&self, request: &Request, reply: &QueryResult, rows: &mut Slice) -> Encoded;

    /// Encodes a topic with `count` default partitions.
    fn encode_topic(request: &Request, name: &str, count: usize, bytes: &mut Vec<u8>) -> Encoded;

    /// Encodes the response with `count` default topics.
    fn encode_response(
        core: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded;
}

/// A topic's name and its partitions, in the order of the response.
pub type QueriedTopic<P> = (Arc<str>, Vec<P>);

/// Adds the topics of one slice, and returns whether more may follow.
type ReadSlice<P> = Box<dyn FnMut(&Core, &mut VecDeque<QueriedTopic<P>>) -> bool>;
/// Returns those partitions of a topic that a response has, if there are any.
type Select<P> = fn(&Core, &TopicEntry) -> Option<QueriedTopic<P>>;

/// All partitions if they are more than one request may query, and otherwise none.
pub fn excessive<P>(topics: &mut [QueriedTopic<P>]) -> impl Iterator<Item = &mut P> {
    let count: usize = topics.iter().map(|(_, partitions)| partitions.len()).sum();
    let all = topics.iter_mut().flat_map(|(_, partitions)| partitions);
    all.take_while(move |_| count > QUERIES_MAX)
}

/// Calls `keeps` for each mention of a partition that is repeated, with whether it is the first.
/// This runs in one turn, so it sorts: a set of all partitions takes much longer.
pub fn retain_repeated<P>(
    topics: &mut [QueriedTopic<P>],
    number_of: impl Fn(&P) -> i32,
    keeps: impl Fn(&mut P, bool) -> bool,
) {
    let mut by_name = Vec::from_iter(topics);
    by_name.sort_by(|one, other| one.0.cmp(&other.0));

    let mut numbers = Vec::new();
    for mentions in by_name.chunk_by_mut(|one, other| one.0 == other.0) {
        numbers.clear();
        for (_, partitions) in mentions.iter() {
            numbers.extend(partitions.iter().map(&number_of));
        }
        numbers.sort_unstable();

        let repeated = numbers.windows(2).filter(|pair| pair[0] == pair[1]);
        let mut is_first = BTreeMap::from_iter(repeated.map(|pair| (pair[0], true)));
        for (_, partitions) in mentions {
            partitions.retain_mut(|partition| {
                let is_first = is_first.get_mut(&number_of(partition));
                is_first.is_none_or(|it| keeps(partition, std::mem::take(it)))
            });
        }
    }
}

/// The topics of a response that are not completely encoded.
pub struct PartitionRows<P> {
    topics: VecDeque<QueriedTopic<P>>,
    /// The other topics, and the expected memory of the response. No partition is queried until all
    /// have been read and checked.
    unread: Option<(ReadSlice<P>, usize)>,
    /// How many partitions of the first topic are done, and their rows.
    done: usize,
    rows: Slice,
    /// The topic that was queried last. All slices of a topic use one id, even if its name is reused.
    permit: Result<Permit<TopicId>, ErrorCode>,
    /// For each topic of the current slice, how many of its partitions are queried.
    queried: Vec<usize>,
    /// That of the request, if it has one. Each slice may take so long.
    pub timeout_ms: Option<i32>,
}

impl<P: QueriedPartition> PartitionRows<P> {
    fn new(read: ReadSlice<P>, expected_bytes: usize) -> Self {
        PartitionRows {
            topics: VecDeque::new(),
            unread: Some((read, expected_bytes)),
            done: 0,
            rows: Slice::default(),
            permit: Err(ErrorCode::UnknownTopicOrPartition),
            queried: Vec::new(),
            timeout_ms: None,
        }
    }

    /// The rows for the topics of a request. `read` takes the next topic, or returns `None` at the end.
    pub fn requested(
        core: &Core,
        mut unread: UnreadArray,
        read: impl Fn(&Core, &mut UnreadArray) -> Option<QueriedTopic<P>> + 'static,
    ) -> Self {
        let is_short = unread.bytes() < READ_BYTES;
        let expected_bytes = unread.len() * ENTRY_BYTES + unread.bytes() * DECODED_FACTOR;
        let read: ReadSlice<P> = Box::new(move |core, topics| {
            let before = unread.bytes();
            while let Some(topic) = read(core, &mut unread) {
                topics.push_back(topic);
                if before - unread.bytes() >= READ_BYTES {
                    return true;
                }
            }
            false
        });

        let mut rows = PartitionRows::new(read, expected_bytes);
        if is_short {
            rows.read_slice(core);
        }
        rows
    }

    /// The rows for a request that names no topics.
    pub fn of_all_topics(core: &Core, select: Select<P>) -> Self {
        let mut from: Arc<str> = Arc::default();
        let read: ReadSlice<P> = Box::new(move |core, topics| {
            let (first, mut entries) = (Arc::clone(&from), 0);
            for topic in core.image.topics_from(&first) {
                if entries >= LISTED_ENTRIES {
                    from = Arc::clone(&topic.name);
                    return true;
                }
                entries += 1 + topic.partitions as usize;
                topics.extend(core.table.by_id(topic.id).and_then(|it| select(core, it)));
            }
            false
        });

        let mut rows = PartitionRows::new(read, core.image.entry_count() * ENTRY_BYTES);
        rows.read_slice(core);
        rows
    }

    fn read_slice(&mut self, core: &Core) {
        let Some((read, _)) = &mut self.unread else {
            return;
        };
        if read(core, &mut self.topics) {
            return;
        }

        let mut topics = Vec::from(std::mem::take(&mut self.topics));
        P::check(&mut topics);
        self.topics = topics.into();
        self.unread = None;
    }

    /// The expected memory of the response, if it takes more than one slice.
    pub fn long_bytes(&self) -> Option<usize> {
        if let Some((_, expected_bytes)) = self.unread {
            return Some(expected_bytes);
        }

        let entries: usize = self
            .topics
            .iter()
            .map(|(_, partitions)| 1 + partitions.len())
            .sum();
        (entries > SLICE_ENTRIES).then_some(entries * ENTRY_BYTES)
    }

    /// Sends a response of one slice, from the replies to [`Rows::next_queries`].
    pub fn into_finish(mut self) -> Finish<QueryResult> {
        Box::new(move |core, out, held, replies| {
            let request = &held.request;
            core.respond(request, out, |core, bytes| {
                let slice = self.encode_slice(core, request, &replies.into_vec())?;
                assert!(self.is_empty(), "a short response is one slice");
                slice.encode_within(core, request, &self, bytes)
            });
        })
    }
}

impl<P: QueriedPartition> Rows for PartitionRows<P> {
    fn timeout_ms(&self) -> Option<i32> {
        self.timeout_ms
    }

    fn next_queries(&mut self, core: &Core, request: &Request) -> Vec<TopicQuery> {
        if self.unread.is_some() {
            return Vec::new();
        }

        let mut queries = Vec::new();
        let mut from = self.done;
        for (name, partitions) in &self.topics {
            let room = SLICE_ENTRIES.saturating_sub(self.queried.len() + queries.len());
            if room == 0 {
                break;
            }
            if from == 0 {
                self.permit = core.access(request).topic_id(name);
            }

            let next = partitions[from..].iter().take(room);
            self.queried.push(next.len());
            queries.extend(next.map(|it| it.query(self.permit)));
            from = 0;
        }
        queries
    }

    fn encode_slice(
        &mut self,
        core: &Core,
        request: &Request,
        replies: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
        self.read_slice(core);

        let mut slice = Slice::default();
        let mut replies = replies.iter();
        for count in self.queried.drain(..) {
            let (name, partitions) = &self.topics[0];
            for partition in &partitions[self.done..][..count] {
                let reply = replies.next().expect("each query has a reply");
                partition.encode(request, reply, &mut self.rows)?;
            }
            self.done += count;
            if self.done < partitions.len() {
                break;
            }

            let rows = std::mem::take(&mut self.rows);
            if rows.rows > 0 || P::LISTS_EMPTY_TOPICS {
                slice.push_around(request, rows, |count, bytes| {
                    P::encode_topic(request, name, count, bytes)
                })?;
            }
            self.topics.pop_front();
            self.done = 0;
        }
        Ok(slice)
    }

    fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.unread.is_none()
    }

    fn encode_blank(
        &self,
        core: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        P::encode_response(core, request, count, bytes)
    }
}
