//! Checks the node's settings of tiered storage. The bucket's driver checks its address and credentials.

use super::node::wrong;
use crate::config::node::{ConfigError, NodeConfig};

const BUCKETS_MAX: usize = 8;
/// Stores close a connection that sends much more slowly.
const UPLOAD_RATE_MIN: u64 = 64_000;
/// The keys of a `[bucket.NAME]`.
pub(super) const BUCKET_FIELDS: [&str; 7] = [
    "tier_url",
    "tier_endpoint",
    "tier_region",
    "tier_credentials",
    "tier_ca_file",
    "tier_proxy",
    "tier_addressing",
];

impl NodeConfig {
    /// Whether the node has a bucket of its own, or one to attach topics from.
    #[must_use]
    pub fn has_buckets(&self) -> bool {
        !self.tier_url.is_empty() || !self.bucket.is_empty()
    }

    pub(super) fn check_tier(&self) -> Result<(), ConfigError> {
        for (key, value, low, high) in [
            (
                "tier_object_bytes",
                self.tier_object_bytes as u64,
                1 << 14,
                1 << 30,
            ),
            (
                "tier_upload_interval_ms",
                self.tier_upload_interval_ms,
                10,
                86_400_000,
            ),
            ("tier_memory_mb", self.tier_memory_mb as u64, 1, 1 << 20),
            ("mirror_memory_mb", self.mirror_memory_mb as u64, 8, 1 << 20),
            ("mirror_threads", self.mirror_threads as u64, 0, 64),
        ] {
            if !(low..=high).contains(&value) {
                return wrong(key, value, &format!("{low} to {high}"));
            }
        }
        let rate = self.tier_upload_bytes_per_second;
        if (1..UPLOAD_RATE_MIN).contains(&rate) {
            let allowed = format!("0, or at least {UPLOAD_RATE_MIN}");
            return wrong("tier_upload_bytes_per_second", rate, &allowed);
        }
        if self.bucket.len() > BUCKETS_MAX {
            return wrong(
                "the number of buckets",
                self.bucket.len(),
                &format!("up to {BUCKETS_MAX}"),
            );
        }
        for (name, table) in &self.bucket {
            if table.get("tier_url").is_none_or(String::is_empty) {
                return wrong(
                    &format!("bucket.{name}.tier_url"),
                    "",
                    "a URL such as s3://BUCKET[/PREFIX] or file:///DIRECTORY",
                );
            }
        }
        if self.tier_url.is_empty()
            && !(self.tier_endpoint.is_empty() && self.tier_credentials.is_empty())
        {
            return wrong(
                "tier_url",
                "",
                "a URL such as s3://BUCKET[/PREFIX], because other keys of the bucket are set",
            );
        }
        Ok(())
    }
}
