//! The topic of offsets: it comes to be when the first group needs it.

use highwater_base::ErrorCode;
use highwater_groups::OFFSETS_TOPIC;

use super::placement::Wanted;
use super::{ChangeError, Changed, Controller, refuse};
use crate::config::topic::OFFSETS_TOPIC_CONFIG;
use crate::image::Image;
use crate::record::MetadataRecord;

impl Controller {
    /// The metadata does not have the topic of offsets, and its data is there: nobody gets an empty one by
    /// asking for a coordinator. An operator puts the data back, or creates the topic.
    pub fn note_lost_offsets_topic(&mut self) {
        self.lacks_offsets_topic = true;
    }

    pub(super) fn create_offsets_topic(
        &mut self,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<Changed, ChangeError> {
        if image.topic_by_name(OFFSETS_TOPIC).is_some() {
            return Ok(Changed::Done);
        }
        if self.lacks_offsets_topic {
            return refuse(
                ErrorCode::CoordinatorNotAvailable,
                "__consumer_offsets is in quarantine, because the metadata log has lost that topic",
            );
        }
        let partitions = self.config.offsets_topic_partitions;
        self.check_room(image, 1, partitions as usize)?;
        let (topic_id, config) = (self.new_topic_id(image), offsets_topic_config());
        let wanted = Wanted {
            topic_id,
            partitions: 0..partitions,
            first_slot: image.next_core_slot(),
            replication_factor: self.default_replication_factor(OFFSETS_TOPIC, image)?,
            assignments: Vec::new(),
            overrides: &config,
        };
        self.place(image, &wanted, records)?;
        records.push(MetadataRecord::Topic {
            topic_id: topic_id.0,
            name: OFFSETS_TOPIC.to_string(),
            partitions,
            core_slot_base: image.next_core_slot(),
            config,
        });
        Ok(Changed::Done)
    }
}

pub(super) fn offsets_topic_config() -> Vec<(String, String)> {
    let config = OFFSETS_TOPIC_CONFIG.iter();
    config
        .map(|(key, value)| ((*key).to_string(), (*value).to_string()))
        .collect()
}
