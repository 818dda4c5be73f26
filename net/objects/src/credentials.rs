//! The one source of keys that `tier_credentials` names. No source falls back to another.

use std::fmt::{Debug, Display};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::{CredentialProvider, StaticCredentialProvider};

use crate::failure::Failure;

pub(crate) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;
pub(crate) type Provider<K> = Arc<dyn CredentialProvider<Credential = K>>;

/// The value of `tier_credentials`, and the variables that it may need.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub name: &'a str,
    pub environment: Environment<'a>,
}

impl Source<'_> {
    pub fn optional(&self, variable: &str) -> Option<String> {
        (self.environment)(variable).filter(|value| !value.is_empty())
    }

    pub fn required(&self, variable: &str) -> Result<String, String> {
        let missing = || {
            format!(
                "tier_credentials is {}, but {variable} is not set",
                self.name
            )
        };
        self.optional(variable).ok_or_else(missing)
    }

    /// The provider for `environment` or `file:PATH`. Any other source gets the error `sources`.
    pub fn keys<K: Debug + Send + Sync + 'static, const N: usize>(
        &self,
        format: KeyFormat<K, N>,
        sources: &str,
    ) -> Result<Provider<K>, String> {
        if self.name == "environment" {
            let keys = format.assemble(format.names.map(|name| self.optional(name)));
            let keys = keys.map_err(|why| format!("tier_credentials: the environment {why}"))?;
            return Ok(Arc::new(StaticCredentialProvider::new(keys)));
        }

        let path = self.name.strip_prefix("file:").ok_or(sources)?.into();
        let file = KeyFile { path, format };
        file.read()?;
        Ok(Arc::new(file))
    }
}

/// The variables that make up the static keys of one provider.
#[derive(Debug)]
pub(crate) struct KeyFormat<K, const N: usize> {
    pub names: [&'static str; N],
    pub build: fn([Option<String>; N]) -> Result<K, String>,
}

impl<K, const N: usize> KeyFormat<K, N> {
    fn assemble(&self, values: [Option<String>; N]) -> Result<K, String> {
        // They go into HTTP headers.
        if !values.iter().flatten().all(|value| is_header_value(value)) {
            return Err("has a key with a blank or a character that is not ASCII".into());
        }
        (self.build)(values.map(|value| value.filter(|it| !it.is_empty())))
    }

    /// Reads `NAME=VALUE` lines. An error has no text of the file.
    pub fn parse(&self, text: &str) -> Result<K, String> {
        let mut values = [const { None }; N];
        let lines = text.split(['\n', '\r']);
        for (name, value) in lines.filter_map(|line| line.split_once('=')) {
            let name = name.trim().trim_start_matches("export ").trim();
            let value = value.trim().trim_matches(['"', '\'']);
            if let Some(at) = self
                .names
                .iter()
                .position(|it| it.eq_ignore_ascii_case(name))
                && values[at].replace(value.to_owned()).is_some()
            {
                return Err(format!("has {} twice; keep one profile", self.names[at]));
            }
        }
        self.assemble(values)
    }
}

pub(crate) fn is_header_value(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// The text of the file that a setting names, without a byte order mark or surrounding blanks.
pub(crate) fn read_text(setting: &str, path: &Path) -> Result<String, String> {
    let unreadable =
        |why: &dyn Display| format!("{setting}: {} cannot be read: {why}", path.display());
    let bytes = std::fs::read(path).map_err(|why| unreadable(&why))?;
    let text = highwater_base::text::decode(&bytes).map_err(|why| unreadable(&why))?;
    Ok(text.trim().to_owned())
}

/// The error of a request for which there are no keys.
pub(crate) fn no_keys(why: String) -> object_store::Error {
    object_store::Error::Generic {
        store: "bucket",
        source: Box::new(Failure::other(why)),
    }
}

/// It is read for each request, so keys can rotate without a restart.
#[derive(Debug)]
struct KeyFile<K, const N: usize> {
    path: PathBuf,
    format: KeyFormat<K, N>,
}

impl<K, const N: usize> KeyFile<K, N> {
    fn read(&self) -> Result<K, String> {
        let keys = self
            .format
            .parse(&read_text("tier_credentials", &self.path)?);
        keys.map_err(|why| format!("tier_credentials: {} {why}", self.path.display()))
    }
}

#[async_trait::async_trait]
impl<K: Debug + Send + Sync, const N: usize> CredentialProvider for KeyFile<K, N> {
    type Credential = K;

    async fn get_credential(&self) -> object_store::Result<Arc<K>> {
        self.read().map(Arc::new).map_err(no_keys)
    }
}
