//! One object as a stream, of any size in little memory.

use super::{StorageUrl, lacks_checksum, open, reason};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use keel_host::Failure;
use keel_host::tls::Connector;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt};
use std::fmt;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Bytes in a part of an upload; the last one may have less. Stores require at least 5 MiB.
const PART: usize = 8 * 1024 * 1024;
/// Parts of one object; S3 accepts 10,000.
const PARTS_MAX: u64 = 9_000;
/// Parts that are sent at the same time.
const SENDING_MAX: usize = 3;

/// An object in a store, which need not exist yet.
#[derive(Clone, Debug)]
pub struct StoredObject {
    store: Arc<dyn ObjectStore>,
    path: Path,
    url: StorageUrl,
}

impl StoredObject {
    /// The object that a URL names; see [`open`].
    ///
    /// # Errors
    ///
    /// Those of [`open`], and if the URL names a directory.
    pub fn locate(url: &str, tls: &Connector) -> Result<StoredObject, Failure> {
        let (store, path) = open(url, tls)?;
        let named = StorageUrl::parse(url)?;
        if path.is_root() || url.trim_end().ends_with('/') {
            return Err(Failure::new(format!("{named} names no object: add a name to it")));
        }
        Ok(StoredObject { store, path, url: named })
    }

    /// Begins to write it; nothing is sent yet.
    #[must_use]
    pub fn upload(&self) -> Upload {
        Upload {
            object: self.clone(),
            part_len: PART,
            part: BytesMut::new(),
            multipart: None,
            sending: JoinSet::new(),
        }
    }

    /// Begins to read it.
    ///
    /// # Errors
    ///
    /// What the store said.
    pub async fn download(&self) -> Result<Download, Failure> {
        let found = self.store.get(&self.path).await.map_err(|error| {
            let hint = super::missing_read_right(&self.url.to_string(), &error);
            Failure::new(format!("{}{hint}", self.failure(&error)))
        })?;
        let len = found.meta.size;
        Ok(Download { object: self.clone(), len, pieces: found.into_stream() })
    }

    fn failure(&self, error: &object_store::Error) -> Failure {
        let reason = reason(error);
        let hint = if lacks_checksum(&reason) { ": set AWS_CHECKSUM_ALGORITHM=sha256" } else { "" };
        Failure::new(format!("{}: {reason}{hint}", self.url))
    }
}

impl fmt::Display for StoredObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}

/// An object that is being written. It appears, or replaces the one of its name, when [`finish`] ends.
///
/// [`finish`]: Upload::finish
#[derive(Debug)]
pub struct Upload {
    object: StoredObject,
    part_len: usize,
    /// What is not sent yet; shorter than a part.
    part: BytesMut,
    /// Missing as long as everything fits into one request.
    multipart: Option<Box<dyn MultipartUpload>>,
    sending: JoinSet<object_store::Result<()>>,
}

impl Upload {
    /// Says how many bytes are about to come, since the number of parts is limited. Has no effect after
    /// the first part was sent, because some stores want parts of equal length.
    pub fn expect(&mut self, len: u64) {
        if self.multipart.is_none() {
            let least = usize::try_from(len.div_ceil(PARTS_MAX)).unwrap_or(usize::MAX);
            self.part_len = PART.max(least);
        }
    }

    /// Appends bytes.
    ///
    /// # Errors
    ///
    /// What the store said to this part or an earlier one.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), Failure> {
        while !bytes.is_empty() {
            let room = self.part_len - self.part.len();
            let (now, rest) = bytes.split_at(room.min(bytes.len()));
            self.part.extend_from_slice(now);
            bytes = rest;
            if self.part.len() == self.part_len {
                self.send_part().await?;
            }
        }
        Ok(())
    }

    /// Sends the rest and lets the object appear.
    ///
    /// # Errors
    ///
    /// What the store said.
    pub async fn finish(&mut self) -> Result<(), Failure> {
        if self.multipart.is_none() {
            let whole = self.part.split().freeze();
            let put = self.object.store.put(&self.object.path, whole.into()).await;
            return put.map(drop).map_err(|error| self.object.failure(&error));
        }
        if !self.part.is_empty() {
            self.send_part().await?;
        }
        self.wait_until_sending(0).await?;
        if let Some(multipart) = &mut self.multipart {
            multipart.complete().await.map_err(|error| self.object.failure(&error))?;
        }
        self.multipart = None;
        Ok(())
    }

    /// Deletes the parts that were sent: a store keeps those of an object that never appears. If that
    /// fails, its rules for incomplete uploads apply.
    pub async fn abort(&mut self) {
        self.sending.shutdown().await;
        if let Some(mut multipart) = self.multipart.take() {
            let _ = multipart.abort().await;
        }
    }

    async fn send_part(&mut self) -> Result<(), Failure> {
        self.wait_until_sending(SENDING_MAX - 1).await?;
        let StoredObject { store, path, .. } = &self.object;
        let multipart = match &mut self.multipart {
            Some(multipart) => multipart,
            None => {
                let begun = store.put_multipart(path).await;
                self.multipart.insert(begun.map_err(|error| self.object.failure(&error))?)
            }
        };
        self.sending.spawn(multipart.put_part(self.part.split().freeze().into()));
        Ok(())
    }

    /// Waits until at most `most` parts are being sent.
    async fn wait_until_sending(&mut self, most: usize) -> Result<(), Failure> {
        while self.sending.len() > most {
            match self.sending.join_next().await {
                None | Some(Ok(Ok(()))) => {}
                Some(Ok(Err(error))) => return Err(self.object.failure(&error)),
                Some(Err(error)) => return Err(self.object.failure(&error.into())),
            }
        }
        Ok(())
    }
}

/// An object that is being read.
pub struct Download {
    object: StoredObject,
    len: u64,
    pieces: BoxStream<'static, object_store::Result<Bytes>>,
}

impl Download {
    /// The object's size in bytes.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether the object has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The next bytes; `None` at the end.
    ///
    /// # Errors
    ///
    /// What the store said, or how the connection ended.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let piece = self.pieces.next().await.transpose();
        piece.map_err(|error| self.object.failure(&error))
    }
}

impl fmt::Debug for Download {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Download").field("object", &self.object).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::memory::InMemory;

    fn object() -> StoredObject {
        let url = StorageUrl::parse("s3://bucket/a.db").expect("a URL");
        StoredObject { store: Arc::new(InMemory::new()), path: Path::from("a.db"), url }
    }

    async fn read(object: &StoredObject) -> Result<Vec<u8>, Failure> {
        let mut download = object.download().await?;
        let mut found = Vec::new();
        while let Some(piece) = download.next().await? {
            found.extend_from_slice(&piece);
        }
        assert_eq!(found.len() as u64, download.len());
        Ok(found)
    }

    #[tokio::test]
    async fn an_object_appears_whole_or_not_at_all() {
        for len in [0, 1, PART - 1, PART, 2 * PART + 1] {
            let object = object();
            let bytes: Vec<u8> = (0..len).map(|at| at.to_le_bytes()[at % 3]).collect();
            let mut upload = object.upload();
            for piece in bytes.chunks(1_000_003) {
                upload.write(piece).await.expect("the store takes it");
            }
            assert!(read(&object).await.is_err(), "{len}: it must not be there yet");
            upload.finish().await.expect("the store takes it");
            assert!(read(&object).await.expect("it is there") == bytes, "{len}");
            let mut second = object.upload();
            second.write(&bytes).await.expect("the store takes it");
            second.abort().await;
            assert!(read(&object).await.expect("it is there") == bytes, "{len}");
        }
    }

    #[test]
    fn large_objects_have_large_parts() {
        let mut upload = object().upload();
        upload.expect(1 << 30);
        assert_eq!(upload.part_len, PART);
        upload.expect(1 << 40);
        assert!((1 << 40) / (upload.part_len as u64) < 10_000);
    }
}
