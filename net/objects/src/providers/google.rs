//! Google Cloud Storage, by its XML API. A write is conditional by `x-goog-if-generation-match: 0`.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use object_store::CredentialProvider;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};

use super::{Built, Setup, built, no_retries};
use crate::credentials::{Provider, no_keys, read_text};
use crate::locked;

const SOURCES: &str = "tier_credentials must be file:PATH, environment or instance for gs://";
/// In the home directory. The builder prefers this file to the metadata service.
const PERSONAL_LOGIN: &str = ".config/gcloud/application_default_credentials.json";

pub(super) fn build(setup: Setup<'_>) -> Built {
    let source = setup.credentials;
    let builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(setup.bucket)
        .with_base_url(&setup.endpoint())
        .with_disable_bulk_delete(true)
        .with_retry(no_retries())
        .with_http_connector(setup.client);

    let path = match source.name {
        "instance" => {
            let login = source
                .optional("HOME")
                .map(|home| Path::new(&home).join(PERSONAL_LOGIN));
            return match login.filter(|path| path.exists()) {
                Some(path) => Err(format!(
                    "tier_credentials is instance, but {} would be used instead; run as a user \
                     without that file",
                    path.display()
                )),
                None => built(builder.build()),
            };
        }
        "environment" => source.required("GOOGLE_APPLICATION_CREDENTIALS")?.into(),
        other => other.strip_prefix("file:").ok_or(SOURCES)?.into(),
    };

    let file = AccountFile {
        path,
        builder: builder.clone(),
        last: Mutex::default(),
    };
    file.signer()?;
    built(builder.with_credentials(Arc::new(file)).build())
}

/// The key of a service account. It is read for each request, so it can rotate without a restart.
struct AccountFile {
    path: PathBuf,
    builder: GoogleCloudStorageBuilder,
    /// The last text of the file, and the provider that signs and keeps its tokens.
    last: Mutex<Option<(String, Provider<GcpCredential>)>>,
}

impl AccountFile {
    fn signer(&self) -> Result<Provider<GcpCredential>, String> {
        let text = read_text("tier_credentials", &self.path)?;
        let mut last = locked(&self.last);
        if let Some((known, signer)) = &*last
            && *known == text
        {
            return Ok(Arc::clone(signer));
        }

        // The parser's error may quote the key.
        let store = self
            .builder
            .clone()
            .with_service_account_key(&text)
            .build()
            .map_err(|_| {
                format!(
                    "tier_credentials: {} is not the JSON key of a service account",
                    self.path.display()
                )
            })?;
        *last = Some((text, Arc::clone(store.credentials())));
        Ok(Arc::clone(store.credentials()))
    }
}

impl fmt::Debug for AccountFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(out)
    }
}

#[async_trait::async_trait]
impl CredentialProvider for AccountFile {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        self.signer().map_err(no_keys)?.get_credential().await
    }
}
