//! DescribeLogDirs: what partitions take on the disks of one broker, and how much room is left there.

use std::collections::BTreeMap;

use highwater_wire::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsRequest,
    DescribeLogDirsResponse,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::{AnswerError, Call};
use crate::error::ClientError;

/// Requests what one broker has on disk of some partitions of a topic.
#[derive(Clone, Debug)]
pub struct DescribeLogDirs {
    pub topic: String,
    pub partitions: Vec<i32>,
}

/// One partition on a broker's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionOnDisk {
    pub size_bytes: i64,
    /// Number of segment files. Only a Highwater broker sends it, and the fields below.
    pub segments: Option<i32>,
    /// The offset up to which this replica knows that its records are committed.
    pub high_watermark: Option<i64>,
    /// Ranges of offsets that are lost or damaged, the second offset not included.
    pub holes: Vec<(i64, i64)>,
    /// Why the partition is not served at all.
    pub offline: Option<String>,
    /// The marks were lost, so that it is not known how far it was durable.
    pub unvouched: bool,
}

impl DescribeLogDirs {
    /// The partitions of its topic in a response.
    pub(super) fn rows<'a>(
        &self,
        version: i16,
        body: &'a [u8],
    ) -> Result<impl Iterator<Item = DescribeLogDirsPartition<'a>>, AnswerError> {
        let response = DescribeLogDirsResponse::parse(version, body)?;
        ClientError::check("log directories", response.error_code, None)?;
        let topics = response
            .results
            .iter()
            .flat_map(|directory| directory.topics.iter());
        Ok(topics
            .filter(|it| it.name == self.topic)
            .flat_map(|it| it.partitions.iter()))
    }
}

impl Call for DescribeLogDirs {
    const API: ApiKey = ApiKey::DescribeLogDirs;
    /// By partition; the broker leaves out those it does not have.
    type Answer = BTreeMap<i32, PartitionOnDisk>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let topics = [DescribableLogDirTopic {
            topic: &self.topic,
            partitions: Array::from(&self.partitions),
        }];
        DescribeLogDirsRequest {
            topics: Some(Array::from(&topics)),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DescribeLogDirsResponse::parse(version, body)?;
        ClientError::check("log directories", response.error_code, None)?;
        let mut found = BTreeMap::new();
        for directory in response.results.iter() {
            ClientError::check("log directory", directory.error_code, None)?;
            for topic in directory.topics.iter().filter(|one| one.name == self.topic) {
                for row in topic.partitions.iter().filter(|row| !row.is_future_key) {
                    let holes = row
                        .holes
                        .iter()
                        .map(|hole| (hole.from_offset, hole.to_offset));
                    let on_disk = PartitionOnDisk {
                        size_bytes: row.partition_size,
                        segments: (row.segments >= 0).then_some(row.segments),
                        high_watermark: (row.high_watermark >= 0).then_some(row.high_watermark),
                        holes: holes.collect(),
                        offline: row.offline_reason.map(str::to_owned),
                        unvouched: row.unvouched,
                    };
                    found.insert(row.partition_index, on_disk);
                }
            }
        }
        Ok(found)
    }
}

/// Requests all log directories of one broker with everything in them.
#[derive(Clone, Copy, Debug)]
pub struct DescribeDisks;

/// One log directory of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirectory {
    pub path: String,
    /// The size of its volume, and what the broker may still use of that (KIP-827).
    pub total_bytes: Option<u64>,
    pub usable_bytes: Option<u64>,
    /// How many partitions of each topic it has, and their bytes.
    pub topics: BTreeMap<String, (usize, u64)>,
}

impl Call for DescribeDisks {
    const API: ApiKey = ApiKey::DescribeLogDirs;
    type Answer = Vec<LogDirectory>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        DescribeLogDirsRequest { topics: None }.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = DescribeLogDirsResponse::parse(version, body)?;
        ClientError::check("log directories", response.error_code, None)?;
        let mut found = Vec::new();
        for directory in response.results.iter() {
            ClientError::check(directory.log_dir, directory.error_code, None)?;
            let topics = directory.topics.iter().map(|topic| {
                let sizes = topic
                    .partitions
                    .iter()
                    .map(|it| it.partition_size.max(0) as u64);
                let sum = sizes.fold((0, 0), |(count, bytes), size| {
                    (count + 1, size.saturating_add(bytes))
                });
                (topic.name.to_string(), sum)
            });
            found.push(LogDirectory {
                path: directory.log_dir.to_string(),
                total_bytes: u64::try_from(directory.total_bytes).ok(),
                usable_bytes: u64::try_from(directory.usable_bytes).ok(),
                topics: topics.collect(),
            });
        }
        Ok(found)
    }
}

/// Requests the log directories of one broker without their partitions.
#[derive(Clone, Copy, Debug)]
pub struct DescribeVolumes;

impl Call for DescribeVolumes {
    const API: ApiKey = ApiKey::DescribeLogDirs;
    type Answer = Vec<LogDirectory>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        DescribeLogDirsRequest {
            topics: Some(Default::default()),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        DescribeDisks.decode(version, body)
    }
}
