//! The topics of the coordinators. Each is created when the first client needs it.

use highwater_base::ErrorCode;

use super::placement::Wanted;
use super::{ChangeError, Changed, Controller, refuse};
use crate::config::topic::OFFSETS_TOPIC_CONFIG;
use crate::image::Image;
use crate::internal_topics::ALL;
use crate::record::MetadataRecord;

impl Controller {
    /// The metadata does not have an internal topic whose data is there: nobody gets an empty one by asking
    /// for a coordinator. An operator puts the data back, or creates the topic.
    pub fn note_lost_topic(&mut self, name: &'static str) {
        self.lost_topics.push(name);
    }

    pub(super) fn internal_partitions(&self, name: &str) -> u32 {
        let row = ALL.iter().position(|it| it.name == name);
        self.config.internal_partitions[row.expect("the topic is internal")]
    }

    pub(super) fn create_internal_topic(
        &mut self,
        name: &str,
        image: &Image,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<Changed, ChangeError> {
        if image.topic_by_name(name).is_some() {
            return Ok(Changed::Done);
        }
        if self.lost_topics.contains(&name) {
            return refuse(
                ErrorCode::CoordinatorNotAvailable,
                format!("{name} is in quarantine, because the metadata log has lost that topic"),
            );
        }
        let partitions = self.internal_partitions(name);
        // Memory is not checked, because the existing topics need their groups and transactions.
        super::Room::default().check_counts(&self.config, image, (1, partitions as usize))?;
        let (topic_id, config) = (self.new_topic_id(image), internal_topic_config());
        let wanted = Wanted {
            topic_id,
            partitions: 0..partitions,
            first_slot: image.next_core_slot(),
            replication_factor: self.default_replication_factor(name, image)?,
            assignments: Vec::new(),
            overrides: &config,
        };
        self.place(image, &wanted, &mut image.cluster.core_loads(), records)?;
        records.push(MetadataRecord::Topic {
            topic_id: topic_id.0,
            name: name.to_string(),
            partitions,
            core_slot_base: image.next_core_slot(),
            config,
        });
        Ok(Changed::Done)
    }
}

pub(super) fn internal_topic_config() -> Vec<(String, String)> {
    let config = OFFSETS_TOPIC_CONFIG.iter();
    config
        .map(|(key, value)| ((*key).to_string(), (*value).to_string()))
        .collect()
}
