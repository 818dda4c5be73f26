//! Azure Blob Storage. A write is conditional by `If-None-Match`.

use object_store::azure::{AzureAccessKey, AzureCredential, MicrosoftAzureBuilder, split_sas};
use ureq::http::Uri;

use super::{Built, Setup, built, no_retries};
use crate::credentials::{KeyFormat, Source};

const SOURCES: &str = "tier_credentials must be file:PATH, environment, web-identity, \
                       client-secret or instance for az://";
const KEYS: KeyFormat<AzureCredential, 2> = KeyFormat {
    names: ["AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN"],
    build: credential,
};

fn credential(values: [Option<String>; 2]) -> Result<AzureCredential, String> {
    let credential = match values {
        [Some(key), None] => AzureAccessKey::try_new(&key)
            .map(AzureCredential::AccessKey)
            .or(Err("has an AZURE_STORAGE_KEY that is not Base64")),
        [None, Some(token)] => split_sas(&token)
            .ok()
            .filter(|pairs| pairs.iter().any(|(name, _)| name == "sig"))
            .map(AzureCredential::SASToken)
            .ok_or("has an AZURE_STORAGE_SAS_TOKEN that is not a query with sig="),
        _ => Err("must have either AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN"),
    };
    Ok(credential?)
}

/// Reads `NAME=VALUE` lines with an account's key or a shared access signature.
///
/// # Errors
/// What is wrong, without any text of the file.
pub fn parse_keys(text: &str) -> Result<AzureCredential, String> {
    KEYS.parse(text)
}

/// An emulator has the account in its path, and the service in the first label of its host.
fn account_of(endpoint: &Uri) -> Option<&str> {
    let host = endpoint.host()?;
    let account = match (endpoint.path().trim_matches('/'), host.contains(".blob.")) {
        ("", true) => host.split('.').next()?,
        (path, false) => path,
        (_, true) => return None,
    };
    (!account.is_empty() && account.bytes().all(|it| it.is_ascii_alphanumeric())).then_some(account)
}

pub(super) fn build(setup: Setup<'_>) -> Built {
    let account = account_of(&setup.client.endpoint).ok_or(
        "tier_endpoint must name the storage account, as https://ACCOUNT.blob.core.windows.net or \
         http(s)://HOST:PORT/ACCOUNT",
    )?;
    let builder = MicrosoftAzureBuilder::new()
        .with_account(account.to_ascii_lowercase())
        .with_container_name(setup.bucket)
        .with_endpoint(setup.endpoint())
        .with_allow_http(true)
        .with_retry(no_retries());

    built(
        with_credentials(builder, setup.credentials)?
            .with_http_connector(setup.client)
            .build(),
    )
}

fn with_credentials(
    builder: MicrosoftAzureBuilder,
    source: Source<'_>,
) -> Result<MicrosoftAzureBuilder, String> {
    let builder = match source.name {
        "web-identity" => builder
            .with_credential_type("workload_identity")
            .with_federated_token_file(source.required("AZURE_FEDERATED_TOKEN_FILE")?),
        "client-secret" => builder
            .with_credential_type("client_secret")
            .with_client_secret(source.required("AZURE_CLIENT_SECRET")?),
        "instance" => {
            let builder = builder.with_credential_type("managed_identity");
            return Ok(match source.optional("AZURE_CLIENT_ID") {
                Some(identity) => builder.with_client_id(identity),
                None => builder,
            });
        }
        _ => return Ok(builder.with_credentials(source.keys(KEYS, SOURCES)?)),
    };

    let builder = builder
        .with_client_id(source.required("AZURE_CLIENT_ID")?)
        .with_tenant_id(source.required("AZURE_TENANT_ID")?);
    Ok(match source.optional("AZURE_AUTHORITY_HOST") {
        Some(host) => builder.with_authority_host(host.trim_end_matches('/')),
        None => builder,
    })
}
