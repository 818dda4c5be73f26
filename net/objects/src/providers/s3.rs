//! Amazon S3 and the stores that imitate it. A write is conditional by `If-None-Match`.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, Checksum};

use super::{Built, Setup, built, no_retries};
use crate::credentials::{KeyFormat, Source, is_header_value};
use crate::location::{is_name, wrong};

const SOURCES: &str =
    "tier_credentials must be file:PATH, environment, web-identity, container or instance";
const ECS_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const KEYS: KeyFormat<AwsCredential, 3> = KeyFormat {
    names: [
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
    ],
    build: |[key_id, secret_key, token]| {
        Ok(AwsCredential {
            key_id: key_id.ok_or("lacks AWS_ACCESS_KEY_ID")?,
            secret_key: secret_key.ok_or("lacks AWS_SECRET_ACCESS_KEY")?,
            token,
        })
    },
};

/// Reads `NAME=VALUE` lines: an environment file, or AWS's credentials file with one profile.
///
/// # Errors
/// What is wrong, without any text of the file.
pub fn parse_keys(text: &str) -> Result<AwsCredential, String> {
    KEYS.parse(text)
}

pub(super) fn build(setup: Setup<'_>) -> Built {
    let location = setup.location;
    if !is_name(&location.region) {
        return wrong("tier_region", &location.region, "a name such as eu-west-1");
    }
    let builder = AmazonS3Builder::new()
        .with_bucket_name(setup.bucket)
        .with_region(&location.region)
        .with_endpoint(setup.endpoint())
        .with_virtual_hosted_style_request(location.is_virtual_hosted()?)
        .with_allow_http(true)
        .with_disable_bulk_delete(true)
        .with_retry(no_retries());

    // Object Lock rejects a write without a checksum. The signature needs SHA-256 anyway.
    let builder = match &location.checksum[..] {
        "" | "sha256" => builder.with_checksum_algorithm(Checksum::SHA256),
        "crc64nvme" => builder.with_checksum_algorithm(Checksum::CRC64NVME),
        "none" => builder,
        other => return wrong("tier_checksum", other, "sha256, crc64nvme or none"),
    };
    let builder = match &location.kms_key[..] {
        "" => builder,
        key if is_header_value(key) => builder.with_sse_kms_encryption(key),
        other => return wrong("tier_kms_key", other, "the id, alias or ARN of a key"),
    };

    built(
        with_credentials(builder, setup.credentials)?
            .with_http_connector(setup.client)
            .build(),
    )
}

fn with_credentials(
    mut builder: AmazonS3Builder,
    source: Source<'_>,
) -> Result<AmazonS3Builder, String> {
    let variables: &[(&str, Key)] = match source.name {
        "web-identity" => &[
            ("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile),
            ("AWS_ROLE_ARN", Key::RoleArn),
        ],
        "container" if source.optional(ECS_URI).is_some() => {
            &[(ECS_URI, Key::ContainerCredentialsRelativeUri)]
        }
        "container" => &[
            (
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                Key::ContainerCredentialsFullUri,
            ),
            (
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
                Key::ContainerAuthorizationTokenFile,
            ),
        ],
        // The builder's last resort.
        "instance" => &[],
        _ => return Ok(builder.with_credentials(source.keys(KEYS, SOURCES)?)),
    };

    for &(name, key) in variables {
        builder = builder.with_config(key, source.required(name)?);
    }
    Ok(builder)
}
