//! Reads the committed records of one partition for a command, from both tiers.

use std::rc::Rc;

use highwater_base::TopicId;
use highwater_client::ClientError;
use highwater_client::connection::FRAME_BYTES_MAX;
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_meta::mirror::Key;

use crate::MirrorError;
use crate::batches::{Converter, Position};
use crate::bulk::partitions::Bound;
use crate::calls::OwnedLink;
use crate::cursor::Identity;
use crate::fetching::{Fetcher, Row};
use crate::sites::{offset, topics_of};

const FETCH_BYTES: usize = 8 << 20;
/// Fetches in a row that may return nothing before the end: about a minute.
const EMPTY_FETCHES_MAX: u32 = 240;

/// A link to the leader of a partition, and its epoch.
pub(crate) async fn leader<R: Runtime>(
    client: &Client<R>,
    topic: &str,
    (id, partition): Key,
) -> Result<(OwnedLink, i32), MirrorError> {
    let known = topics_of(client, Some(vec![topic.into()])).await?;
    if known.get(topic).is_none_or(|it| it.id.0 != id) {
        return Err(MirrorError::later(topic, "the node does not know it yet"));
    }
    let (leader, epoch) = client.with_metadata(|it| it.leader(topic, partition))?;
    let link = client.dedicated_link(Some(leader), FRAME_BYTES_MAX).await?;
    Ok((OwnedLink(link), epoch))
}

/// See the module.
pub(crate) struct Reader {
    link: OwnedLink,
    identity: Rc<Identity>,
    converter: Converter,
    /// The log start when the reader was opened.
    pub start: i64,
    empty_fetches: u32,
}

impl Reader {
    pub async fn open<R: Runtime>(
        client: &Client<R>,
        topic: &str,
        key: Key,
    ) -> Result<Reader, MirrorError> {
        let (link, source_epoch) = leader(client, topic, key).await?;
        let identity = Identity {
            topic: topic.into(),
            key,
            source_id: TopicId(key.0),
            source_epoch,
            ..Identity::default()
        };
        Ok(Reader {
            link,
            identity: Rc::new(identity),
            converter: Converter::new(FRAME_BYTES_MAX),
            start: offset(client, topic, key.1, Bound::Start).await?,
            empty_fetches: 0,
        })
    }

    /// The batches of one fetch, at most up to `end`.
    pub async fn read<R: Runtime>(
        &mut self,
        position: &mut Position,
        end: i64,
    ) -> Result<Vec<Vec<u8>>, MirrorError> {
        // Retention has deleted these offsets, so they become a gap.
        if position.read < self.start {
            position.read = self.start.min(end);
            return Ok(Vec::new());
        }
        if self.empty_fetches == EMPTY_FETCHES_MAX {
            return Err(MirrorError::Other(format!(
                "{} returns no records at offset {}, although it ends at {end}",
                self.identity.place(),
                position.read
            )));
        }

        let (from, mut fetcher) = (position.read, Fetcher::sessionless());
        let wanted = [(Rc::clone(&self.identity), from)];
        let response = fetcher
            .fetch::<R>(&self.link.0, &wanted, FETCH_BYTES, true)
            .await?;
        let mut batches = Vec::new();
        if let [Row::Changed(row)] = &fetcher.rows(&response, &wanted)?[..] {
            ClientError::check(&self.identity.topic, row.error_code, None)?;
            batches = self
                .converter
                .convert(row, position, end)
                .map_err(MirrorError::Other)?
                .batches;
        }
        self.empty_fetches = if position.read > from {
            0
        } else {
            self.empty_fetches + 1
        };
        Ok(batches)
    }
}
