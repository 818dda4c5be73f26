//! What all brokers of a cluster have agreed to use, and what each of them knows (KIP-584).

use std::collections::BTreeMap;

use highwater_wire::api_versions::ApiVersionsResponse;
use highwater_wire::update_features::{
    FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use highwater_wire::{ApiKey, Array, EncodeError};

use super::{AnswerError, ApiVersions, CHANGE_TIMEOUT_MS, Call};
use crate::error::ClientError;

/// Requests the features of one broker, by name.
#[derive(Clone, Copy, Debug, Default)]
pub struct DescribeFeatures;

/// The levels of a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// The highest one that the broker knows.
    pub known: i16,
    /// The one that its cluster uses; 0 for none.
    pub finalized: i16,
}

impl Call for DescribeFeatures {
    const API: ApiKey = ApiKey::ApiVersions;
    const VERSION_MAX: i16 = ApiVersions::VERSION;
    type Answer = BTreeMap<String, Feature>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        ApiVersions.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = ApiVersionsResponse::parse(version, body)?;
        ClientError::check("ApiVersions", response.error_code, None)?;
        let features = response.supported_features.iter().map(|supported| {
            let finalized = response
                .finalized_features
                .iter()
                .find(|it| it.name == supported.name);
            let feature = Feature {
                known: supported.max_version,
                finalized: finalized.map_or(0, |it| it.max_version_level),
            };
            (supported.name.to_owned(), feature)
        });
        Ok(features.collect())
    }
}

/// Raises the level of a feature that a cluster uses.
#[derive(Clone, Debug)]
pub struct UpgradeFeature {
    pub name: String,
    pub level: i16,
    pub validate_only: bool,
}

impl Call for UpgradeFeature {
    const API: ApiKey = ApiKey::UpdateFeatures;
    type Answer = ();

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let updates = vec![FeatureUpdateKey {
            feature: &self.name,
            max_version_level: self.level,
            ..Default::default()
        }];
        UpdateFeaturesRequest {
            timeout_ms: CHANGE_TIMEOUT_MS,
            feature_updates: Array::from(&updates),
            validate_only: self.validate_only,
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<(), AnswerError> {
        let response = UpdateFeaturesResponse::parse(version, body)?;
        ClientError::check(&self.name, response.error_code, response.error_message)?;
        for result in response.results.iter() {
            ClientError::check(&self.name, result.error_code, result.error_message)?;
        }
        Ok(())
    }
}
