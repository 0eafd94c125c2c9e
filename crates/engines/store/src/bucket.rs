//! A bucket of S3, Google Cloud Storage or Azure, through the `object_store` crate.
//!
//! A request times out when it makes no progress, so a slow link only delays it. Only [`Store::put_parts`] waits for
//! other calls.

pub(crate) mod aws_role;
mod checksum;
mod client;
mod google;
mod http;
mod http_options;
mod listing;
mod part_limit;
mod progress;
pub(crate) mod signer;
mod upload;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use futures_util::stream::TryStreamExt;
use object_store::list::PaginatedListOptions;
use object_store::path::Path;
use object_store::{Attribute, Attributes, GetOptions, ObjectStoreExt, PutMode, PutOptions};

use self::client::Client;
use self::listing::Listing;
use self::part_limit::PartLimit;
use self::upload::Upload;
use crate::call::{Call, parts_of};
use crate::cause::Cause;
use crate::cloud::Cloud;
use crate::location::{Bucket, parse_key};
use crate::store::{BoxFuture, PART_BYTES, Parts, Store, StoreError, StoreErrorKind};

pub(crate) struct BucketStore {
    client: Client,
    /// Those of every new object.
    attributes: Attributes,
    part_limit: PartLimit,
}

impl BucketStore {
    /// Builds the client from the bucket's options and the environment's `variables`.
    pub fn open(bucket: &Bucket, variables: BTreeMap<String, String>) -> Result<Self, String> {
        let client = Client::new(bucket.cloud, bucket.resolve(&variables)?)?;
        let class = bucket.storage_class.iter().map(|class| (Attribute::StorageClass, class.clone()));
        Ok(Self { part_limit: PartLimit::new(client.timeout), client, attributes: class.collect() })
    }

    async fn read(&self, call: Call<'_>, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let path = path_of(call)?;
        if let Some(range) = &range {
            call.check_range(range, u64::MAX)?;
        }
        let options = GetOptions { range: range.clone().map(Into::into), ..GetOptions::default() };
        let get = async {
            match self.client.api.get_opts(&path, options).await {
                Ok(response) => Ok((response.meta.size, Ok(response))),
                // For a range that starts at the object's end, some servers send no 416, but a response that the
                // client rejects.
                Err(error) if range.is_some() && !Cause::of(&error).is_of_request => {
                    Ok((self.client.api.head(&path).await?.size, Err(error)))
                }
                Err(error) => Err(error),
            }
        };
        let (object_size, response) = self.client.request(call, get).await?;
        if let Some(range) = &range {
            call.check_range(range, object_size)?;
        }
        let response = response.map_err(|error| call.unavailable(Cause::of(&error).text))?;
        let size = response.range.end - response.range.start;
        // The store announces the size, so only one part of it is allocated on trust.
        let mut bytes = Vec::with_capacity(size.min(PART_BYTES as u64) as usize);
        let mut pieces = response.into_stream();
        while let Some(piece) = self.client.request(call, pieces.try_next()).await? {
            bytes.extend_from_slice(&piece);
            if bytes.len() as u64 > size {
                break;
            }
        }
        if bytes.len() as u64 != size {
            return Err(
                call.unavailable(format_args!("the store announced {size} bytes and sent {}", bytes.len()))
            );
        }
        Ok(bytes.into())
    }

    async fn write(
        &self,
        call: Call<'_>,
        size: u64,
        parts: &Parts<'_>,
        limit: Option<&PartLimit>,
    ) -> Result<(), StoreError> {
        Upload::new(&self.client, call, path_of(call)?, limit).run(size, parts, &self.attributes).await
    }

    async fn remove(&self, call: Call<'_>) -> Result<(), StoreError> {
        let path = path_of(call)?;
        let delete = async {
            match self.client.api.delete(&path).await {
                // Azure's 404 does not say whether the blob or the container is missing. That of a read does.
                Err(error @ object_store::Error::NotFound { .. }) if Cause::of(&error).code.is_none() => {
                    self.client.api.get_opts(&path, GetOptions::default()).await.and(Err(error))
                }
                outcome => outcome,
            }
        };
        match self.client.request(call, delete).await {
            Err(error) if error.kind == StoreErrorKind::Missing => Ok(()),
            outcome => outcome,
        }
    }

    async fn list_pages(&self, call: Call<'_>) -> Result<Vec<(String, u64)>, StoreError> {
        let prefix = match self.client.cloud {
            // The client of Azure drops the object whose key equals the prefix.
            Cloud::Azure => call.key.strip_suffix(|last| last != '/').unwrap_or(call.key),
            Cloud::S3 | Cloud::Gcs => call.key,
        };
        let prefix = Some(prefix).filter(|prefix| !prefix.is_empty());
        let (mut objects, mut page_token) = (Vec::new(), None);
        loop {
            let mut options = PaginatedListOptions { page_token: page_token.clone(), ..Default::default() };
            options.extensions.insert(Listing(self.client.cloud));
            let page = self.client.request(call, self.client.api.list_paginated(prefix, options)).await?;
            objects.extend(page.result.objects.into_iter().map(|it| (String::from(it.location), it.size)));
            match page.page_token.filter(|token| !token.is_empty()) {
                None => break,
                next if next == page_token => {
                    return Err(call.unavailable("the store repeats a page of the list"));
                }
                next => page_token = next,
            }
        }
        objects.retain(|(key, _)| key.starts_with(call.key));
        // Not every store lists in order.
        objects.sort_unstable();
        Ok(objects)
    }
}

impl Store for BucketStore {
    fn get<'a>(
        &'a self,
        key: &'a str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, Result<Bytes, StoreError>> {
        Box::pin(self.read(Call::read(key), range))
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let size = bytes.len() as u64;
            self.write(Call::write(key), size, &parts_of(bytes), None).await
        })
    }

    fn put_new<'a>(&'a self, key: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let call = Call::write(key);
            let (path, options) =
                (path_of(call)?, PutOptions { mode: PutMode::Create, ..self.attributes.clone().into() });
            match self.client.attempt(self.client.api.put_opts(&path, bytes.into(), options)).await {
                Ok(_) => Ok(()),
                Err(cause) => Err(match (cause.status, cause.code.as_deref()) {
                    (Some(304 | 412), _) | (_, Some("BlobAlreadyExists")) => call.exists(),
                    (Some(501), _) => call.error(
                        StoreErrorKind::Denied,
                        format_args!("the store has no conditional writes: {}", cause.text),
                    ),
                    _ => self.client.error(call, cause),
                }),
            }
        })
    }

    fn put_parts<'a>(
        &'a self,
        key: &'a str,
        size: u64,
        parts: &'a Parts<'a>,
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.write(Call::write(key), size, parts, Some(&self.part_limit)))
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.remove(Call::delete(key)))
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, u64)>, StoreError>> {
        Box::pin(self.list_pages(Call::list(prefix)))
    }
}

impl fmt::Debug for BucketStore {
    /// Omits the client, whose `Debug` shows its options.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BucketStore").finish_non_exhaustive()
    }
}

fn path_of(call: Call<'_>) -> Result<Path, StoreError> {
    parse_key(call.key).map_err(|cause| call.unavailable(cause))
}
