//! The one source of keys that `tier_credentials` names. No source falls back to another.

use std::path::PathBuf;
use std::sync::Arc;

use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};

pub(crate) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

const NAMES: [&str; 3] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
];
const SOURCES: &str =
    "tier_credentials must be file:PATH, environment, web-identity, container or instance";
const ECS_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";

pub(crate) fn apply(
    mut builder: AmazonS3Builder,
    source: &str,
    environment: Environment<'_>,
) -> Result<AmazonS3Builder, String> {
    let get = |name: &str| environment(name).filter(|it| !it.is_empty());
    let variables: &[(&str, Key)] = match source {
        "environment" => {
            let keys = credential(NAMES.map(get))
                .map_err(|why| format!("tier_credentials: the environment {why}"))?;
            return Ok(builder
                .with_credentials(Arc::new(object_store::StaticCredentialProvider::new(keys))));
        }
        "web-identity" => &[
            ("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile),
            ("AWS_ROLE_ARN", Key::RoleArn),
        ],
        "container" if get(ECS_URI).is_some() => &[(ECS_URI, Key::ContainerCredentialsRelativeUri)],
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
        _ => {
            let file = KeyFile(source.strip_prefix("file:").ok_or(SOURCES)?.into());
            file.read()?;
            return Ok(builder.with_credentials(Arc::new(file)));
        }
    };
    for &(name, key) in variables {
        builder = builder.with_config(
            key,
            get(name).ok_or(format!(
                "tier_credentials is {source}, but {name} is not set"
            ))?,
        );
    }
    Ok(builder)
}

fn credential(values: [Option<String>; 3]) -> Result<AwsCredential, String> {
    // They go into HTTP headers.
    if values
        .iter()
        .flatten()
        .any(|it| !it.bytes().all(|byte| byte.is_ascii_graphic()))
    {
        return Err("has a key with a blank or a character that is not ASCII".into());
    }
    let [key_id, secret_key, token] = values.map(|it| it.filter(|it| !it.is_empty()));
    Ok(AwsCredential {
        key_id: key_id.ok_or(format!("lacks {}", NAMES[0]))?,
        secret_key: secret_key.ok_or(format!("lacks {}", NAMES[1]))?,
        token,
    })
}

/// Reads `NAME=VALUE` lines: an environment file, or AWS's credentials file with one profile.
///
/// # Errors
/// What is wrong, without any text of the file.
pub fn parse_keys(text: &str) -> Result<AwsCredential, String> {
    let mut values = [None, None, None];
    for (name, value) in text
        .trim_start_matches('\u{feff}')
        .split(['\n', '\r'])
        .filter_map(|it| it.split_once('='))
    {
        let name = name.trim().trim_start_matches("export ").trim();
        if let Some(at) = NAMES.iter().position(|it| it.eq_ignore_ascii_case(name))
            && values[at]
                .replace(value.trim().trim_matches(['"', '\'']).to_owned())
                .is_some()
        {
            return Err(format!("has {} twice; keep one profile", NAMES[at]));
        }
    }
    credential(values)
}

/// It is read for each request, so keys can rotate without a restart.
#[derive(Debug)]
struct KeyFile(PathBuf);

impl KeyFile {
    fn read(&self) -> Result<AwsCredential, String> {
        let text = std::fs::read_to_string(&self.0)
            .map_err(|error| format!("cannot be read as UTF-8 text: {error}"));
        text.and_then(|it| parse_keys(&it))
            .map_err(|why| format!("tier_credentials: {} {why}", self.0.display()))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for KeyFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.read()
            .map(Arc::new)
            .map_err(|why| object_store::Error::Generic {
                store: "S3",
                source: why.into(),
            })
    }
}
