//! Single attempts at requests, through `object_store`.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::TryStreamExt;
use highwater_base::SharedSlice;
use highwater_tiering::bucket::{Names, Operation};
use highwater_tiering::format::is_object_key;
use highwater_tiering::host::Requests;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Attribute, GetOptions, ObjectStore, ObjectStoreExt, PutMode, PutOptions};

use crate::directory::{Directory, tidy};
use crate::failure::Failure;
use crate::uploads::BULK_BYTES;

/// The colder classes of S3 bill a smaller object as if it had this size.
const CLASSED_BYTES_MIN: usize = 128 << 10;

pub(crate) trait CloudStore: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> CloudStore for T {}

#[derive(Debug)]
pub(crate) enum Backend {
    Cloud(Box<dyn CloudStore>),
    Directory(LocalFileSystem, Directory),
}

#[derive(Debug)]
pub(crate) struct Store {
    pub backend: Backend,
    pub prefix: Path,
    /// Of large objects with records. Heads live for minutes, and colder classes bill at least a month.
    pub storage_class: Option<String>,
    pub requests: Arc<Mutex<Requests>>,
}

/// One response of a listing.
pub(crate) struct Page {
    pub names: Vec<String>,
    /// The token of the next page.
    pub next: Option<String>,
}

struct Part(SharedSlice);

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        self.0.bytes()
    }
}

pub(crate) fn total_bytes(parts: &[SharedSlice]) -> usize {
    parts.iter().map(SharedSlice::len).sum()
}

impl Store {
    pub fn is_cloud(&self) -> bool {
        matches!(self.backend, Backend::Cloud(_))
    }

    fn objects(&self) -> &dyn ObjectStore {
        match &self.backend {
            Backend::Cloud(cloud) => &**cloud,
            Backend::Directory(files, _) => files,
        }
    }

    fn path(&self, key: &str) -> Path {
        Path::from_iter(self.prefix.parts().chain(key.split('/').map(Into::into)))
    }

    /// Comes before each operation.
    pub async fn prepare(&self, operation: &Operation) -> Result<(), Failure> {
        match &self.backend {
            Backend::Cloud(_) => Ok(()),
            Backend::Directory(_, directory) => directory.prepare(operation, &self.requests).await,
        }
    }

    pub async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Vec<u8>, Failure> {
        let path = self.path(key);
        let options = GetOptions {
            range: range.clone().map(Into::into),
            ..GetOptions::default()
        };
        let read = async { self.objects().get_opts(&path, options).await?.bytes().await };
        let error = match read.await {
            Ok(bytes) => return Ok(bytes.into()),
            Err(error) => error,
        };

        // A range beyond the end of a truncated file has no error of its own.
        if let (Backend::Directory(files, _), Some(range)) = (&self.backend, range)
            && files
                .head(&path)
                .await
                .is_ok_and(|file| file.size < range.end)
        {
            return Ok(Vec::new());
        }
        Err(error.into())
    }

    pub async fn create(&self, key: &str, parts: &[SharedSlice]) -> Result<(), Failure> {
        let object_bytes = if is_object_key(key) {
            total_bytes(parts)
        } else {
            0
        };
        if let Backend::Directory(_, directory) = &self.backend
            && object_bytes >= BULK_BYTES
        {
            directory.await_turn(object_bytes).await?;
        }

        let mut options = PutOptions::from(PutMode::Create);
        if self.is_cloud() {
            // Without a type, SeaweedFS stores an empty object if the connection ends before the body.
            options
                .attributes
                .insert(Attribute::ContentType, "application/octet-stream".into());
        }
        if let Some(class) = &self.storage_class
            && object_bytes >= CLASSED_BYTES_MIN
        {
            options
                .attributes
                .insert(Attribute::StorageClass, class.clone().into());
        }

        let payload = parts
            .iter()
            .map(|part| Bytes::from_owner(Part(part.clone())))
            .collect();
        self.objects()
            .put_opts(&self.path(key), payload, options)
            .await?;
        Ok(())
    }

    pub async fn list(
        &self,
        key: &str,
        wanted: &Names,
        token: Option<String>,
    ) -> Result<Page, Failure> {
        let path = self.path(key);
        let prefix = format!("{path}/");
        let (objects, next) = match &self.backend {
            Backend::Directory(files, _) => (files.list(Some(&path)).try_collect().await?, None),
            Backend::Cloud(cloud) => {
                let mut options = PaginatedListOptions {
                    page_token: token,
                    ..Default::default()
                };
                match wanted {
                    Names::All => {}
                    Names::First(count) => options.max_keys = Some(*count),
                    Names::After(name) => options.offset = Some(format!("{prefix}{name}")),
                }
                let page = cloud.list_paginated(Some(&prefix), options).await?;
                (
                    page.result.objects,
                    page.page_token.filter(|it| !it.is_empty()),
                )
            }
        };

        let names = objects
            .iter()
            .filter_map(|object| object.location.as_ref().strip_prefix(&prefix));
        let names = names
            .filter(|name| !name.is_empty())
            .map(str::to_owned)
            .collect();
        Ok(Page { names, next })
    }

    pub async fn delete(&self, key: &str) -> Result<(), Failure> {
        Ok(self.objects().delete(&self.path(key)).await?)
    }

    pub async fn tidy(&self, key: &str) {
        if self.is_cloud() {
            return;
        }

        let directory = PathBuf::from(format!("/{}", self.path(key)));
        // This fails for every directory that still has objects.
        let _ = tokio::task::spawn_blocking(move || {
            tidy(&directory)?;
            std::fs::remove_dir(directory.parent().unwrap_or(&directory))
        })
        .await;
    }
}
