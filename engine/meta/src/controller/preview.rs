//! Which topics a change of settings would make keep less. Any node works that out from its own image,
//! by the controller's rules.

use highwater_base::TopicId;

use super::configure::{Requester, configure_as};
use crate::change::{ChangeError, ConfigChange};
use crate::config::TopicConfig;
use crate::config::broker::Layer;
use crate::config::topic::{Tightening, keys};
use crate::image::{Image, Topic};
use crate::record::MetadataRecord;

/// The effect of a change of settings on the records.
#[derive(Debug, Default)]
pub struct Impact<'a> {
    /// The result for a change of one topic.
    pub topic: Option<(&'a Topic, Tightening)>,
    /// A change of the brokers' settings may affect any topic.
    pub defaults: Option<NewDefaults>,
    /// A mirror's copy goes back to the retention of its source, which this cluster does not know.
    pub follows_source: bool,
}

/// The impact of a change, if its client has the right to make it.
///
/// # Errors
/// The controller would reject the change.
pub fn impact_of<'a>(
    change: ConfigChange,
    image: &'a Image,
    broker_ids: &[i32],
) -> Result<Impact<'a>, ChangeError> {
    let mut records = Vec::new();
    configure_as(
        Requester::SuperUser,
        &[change],
        image,
        broker_ids,
        &mut records,
    )
    .remove(0)?;

    let mut impact = Impact::default();
    for record in &records {
        if let MetadataRecord::TopicConfig { topic_id, config } = record
            && let Some(topic) = image.topic(TopicId(*topic_id))
        {
            let new = image.config_with(topic, config);
            impact.follows_source |= follows_source(&topic.config, &new);
            impact.topic = topic.config.tightening(&new).map(|it| (topic, it));
        } else if let MetadataRecord::BrokerConfig { node_id, config } = record {
            let changed = image.defaults_with(node_id.map_or(Layer::Cluster, Layer::Node), config);
            impact.defaults = Some(NewDefaults(Box::new(changed)));
        }
    }
    Ok(impact)
}

/// The defaults that would be in force after a change.
#[derive(Debug)]
pub struct NewDefaults(Box<Image>);

impl NewDefaults {
    /// The limits of a topic that these defaults would make stricter.
    #[must_use]
    pub fn tightening(&self, topic: &Topic) -> Option<Tightening> {
        topic
            .config
            .tightening(&self.0.config_with(topic, &topic.overrides))
    }
}

fn follows_source(old: &TopicConfig, new: &TopicConfig) -> bool {
    let is_local = |config: &TopicConfig, key: &str| {
        config
            .get(keys::MIRROR_LOCAL_KEYS)
            .split(',')
            .any(|local| local == key)
    };
    let deleting = [
        "cleanup.policy",
        "min.compaction.lag.ms",
        "retention.bytes",
        "retention.ms",
    ];
    old.mirror.is_some()
        && deleting
            .iter()
            .any(|key| is_local(old, key) && !is_local(new, key))
}
