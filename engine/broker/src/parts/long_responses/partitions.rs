//! A response that lists topics, with the reply to one query for each of their partitions.

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_base::{ErrorCode, TopicId};
use highwater_wire::EncodeError;

use super::{Rows, Slice};
use crate::base::message::QueryResult;
use crate::base::request::Request;
use crate::core::access::Permit;
use crate::core::gather::Finish;
use crate::core::{Core, Encoded};
use crate::parts::query::TopicQuery;

/// The topics and partitions of one slice.
const SLICE_ENTRIES: usize = 512;
/// The memory of a topic or a partition, until it is encoded and afterwards.
const ENTRY_BYTES: usize = 64;

/// A partition in the request of one API, and the layout of that API's response.
pub trait QueriedPartition: 'static {
    /// Whether a topic has a row even if none of its partitions has one.
    const LISTS_EMPTY_TOPICS: bool;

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

/// The topics of a response that are not completely encoded.
pub struct PartitionRows<P> {
    topics: VecDeque<QueriedTopic<P>>,
    /// How many partitions of the first topic are done, and their rows.
    done: usize,
    rows: Slice,
    /// The topic that was queried last. All slices of a topic use one id, even if its name is reused.
    permit: Result<Permit<TopicId>, ErrorCode>,
    /// For each topic of the current slice, how many of its partitions are queried.
    queried: Vec<usize>,
}

impl<P: QueriedPartition> PartitionRows<P> {
    pub fn new(topics: Vec<QueriedTopic<P>>) -> Self {
        PartitionRows {
            topics: topics.into(),
            done: 0,
            rows: Slice::default(),
            permit: Err(ErrorCode::UnknownTopicOrPartition),
            queried: Vec::new(),
        }
    }

    /// The expected memory of the response, if it takes more than one slice.
    pub fn long_bytes(&self) -> Option<usize> {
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
                let blank = |count, bytes: &mut _| P::encode_response(core, request, count, bytes);
                slice.encode_within(request, blank, bytes)
            });
        })
    }
}

impl<P: QueriedPartition> Rows for PartitionRows<P> {
    fn next_queries(&mut self, core: &Core, request: &Request) -> Vec<TopicQuery> {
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
        _: &Core,
        request: &Request,
        replies: &[QueryResult],
    ) -> Result<Slice, EncodeError> {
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
                slice.push_around(request, &rows, |count, bytes| {
                    P::encode_topic(request, name, count, bytes)
                })?;
            }
            self.topics.pop_front();
            self.done = 0;
        }
        Ok(slice)
    }

    fn is_empty(&self) -> bool {
        self.topics.is_empty()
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
