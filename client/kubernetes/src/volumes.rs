//! Grows volume claims. A StatefulSet's claim templates cannot change, so the chart writes the wanted size
//! of each into an annotation.

use crate::api::{Api, ApiError};
use crate::objects::{Claim, StatefulSet};

/// The name of a claim template follows.
const SIZE_ANNOTATION: &str = "highwater/size-";

#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("the size {0:?} is invalid; write a size such as 100Gi")]
    Size(String),
}

/// A claim that is smaller than the chart wants it.
#[derive(Debug)]
pub struct Growth<'a> {
    pub claim: Claim,
    pub size: &'a str,
}

/// The claims of the set's pods that have to grow.
pub fn growths<'a>(api: &Api, set: &'a StatefulSet) -> Result<Vec<Growth<'a>>, VolumeError> {
    let mut growths = Vec::new();
    for template in &set.spec.volume_claim_templates {
        let volume = &template.metadata.name;
        let annotation = format!("{SIZE_ANNOTATION}{volume}");
        let Some(size) = set.metadata.annotations.get(&annotation) else {
            continue;
        };

        for pod in set.pod_names() {
            // A later round finds a claim that the controller has yet to create.
            if let Some(claim) = api.claim(&format!("{volume}-{pod}"))?
                && bytes(claim.size())? < bytes(size)?
            {
                growths.push(Growth { claim, size });
            }
        }
    }
    Ok(growths)
}

fn bytes(quantity: &str) -> Result<u64, VolumeError> {
    // Kubernetes writes a fraction of a byte in thousandths: 0.1Gi becomes 107374182400m.
    let parsed = match quantity.strip_suffix('m') {
        Some(thousandths) => {
            parse_size::parse_size(thousandths).map(|it| it.saturating_add(500) / 1000)
        }
        None => parse_size::parse_size(quantity),
    };
    parsed.map_err(|_| VolumeError::Size(quantity.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_equals_the_form_in_which_kubernetes_stores_it() {
        for (written, stored, expected) in [
            ("1024Gi", "1Ti", 1 << 40),
            ("1.5Gi", "1536Mi", 3 << 29),
            ("1.5G", "1500M", 1_500_000_000),
            ("0.1Gi", "107374182400m", 107_374_182),
            ("0.2Gi", "214748364800m", 214_748_365),
        ] {
            assert_eq!(bytes(written).unwrap(), expected, "{written}");
            assert_eq!(bytes(stored).unwrap(), expected, "{stored}");
        }
        assert!(bytes("much").is_err());
    }
}
