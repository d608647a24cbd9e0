//! Object stores by their URL: `file://`, `s3://`, `gs://` and `az://`.
//!
//! ```text
//!   text ─► StorageUrl ─► open ─┬─ file://  PrivateFiles: a directory of this machine
//!                               └─ others   variables (credentials, endpoint) ─► the library's client
//!                                           StoreConnector: its HTTP, with our hyper and rustls
//!   StoredObject ─► Upload, Download: one object as a stream
//! ```

mod cloud;
mod create;
mod delete;
#[cfg(test)]
mod fallback_tests;
mod http;
mod listing;
mod objects;
mod private_files;
mod refusals;
mod url;
mod variables;

pub(crate) use create::ObjectCreator;
pub(crate) use delete::ObjectDeleter;
pub use listing::ObjectListing;
pub use objects::{Download, StoredObject, Upload};
pub use url::{Provider, StorageUrl};

use cloud::{check_bucket, open_bucket};
use keel_host::Failure;
use keel_host::tls::Connector;
use object_store::ObjectStore;
use object_store::path::Path;
use private_files::PrivateFiles;
use std::error::Error;
use std::sync::Arc;

/// Opens the store that a URL names; also returns the path in it. Credentials and the server's address
/// come from the environment variables that the library `object_store` reads. `tls` says which servers
/// are trusted.
///
/// Most stores can create an object only if there is none of that name (`PutMode::Create`). Requests
/// need a tokio runtime with I/O and time, and are retried up to ten times. So `AlreadyExists` may be the
/// result of an attempt that had succeeded, although the store responded with an error; S3 also says it
/// of a conflict after which nothing is stored.
///
/// # Errors
///
/// What is wrong with the URL or a variable, without the credentials that either may contain.
pub fn open(url: &str, tls: &Connector) -> Result<(Arc<dyn ObjectStore>, Path), Failure> {
    match StorageUrl::parse(url)? {
        StorageUrl::File(path) => {
            let path = PrivateFiles::locate(&path)?;
            Ok((Arc::new(PrivateFiles::new()), path))
        }
        StorageUrl::Object { provider, bucket, key } => {
            let path = Path::parse(&key).map_err(|error| Failure::new(error.to_string()))?;
            Ok((open_bucket(provider, &bucket, tls, &[])?, path))
        }
    }
}

/// Judges the variables of a store as [`open`] does, but passes if credentials or files are missing.
///
/// # Errors
///
/// What is wrong with the URL or a variable.
pub fn check_variables(url: &str, tls: &Connector) -> Result<(), Failure> {
    match StorageUrl::parse(url)? {
        StorageUrl::File(_) => Ok(()),
        StorageUrl::Object { provider, bucket, .. } => check_bucket(provider, &bucket, tls),
    }
}

/// Opens a store with one more of the library's options for S3; `None` if it has another protocol.
pub(crate) fn open_s3_with(
    url: &str,
    tls: &Connector,
    option: (&str, &str),
) -> Result<Option<Arc<dyn ObjectStore>>, Failure> {
    let StorageUrl::Object { provider: Provider::S3, bucket, .. } = StorageUrl::parse(url)? else {
        return Ok(None);
    };
    open_bucket(Provider::S3, &bucket, tls, &[option]).map(Some)
}

/// Whether this is the [`reason`] for which a bucket with Object Lock refuses an object without a checksum.
fn lacks_checksum(reason: &str) -> bool {
    let reason = reason.to_ascii_lowercase();
    reason.starts_with("400 ")
        && ["content-md5", "x-amz-checksum"].iter().any(|it| reason.contains(it))
}

/// Names the right to read objects at a URL, if it was denied. Writing an archive works without it.
pub(crate) fn missing_read_right(url: &str, error: &object_store::Error) -> &'static str {
    let (object_store::Error::PermissionDenied { .. }, Ok(StorageUrl::Object { provider, .. })) =
        (error, StorageUrl::parse(url))
    else {
        return "";
    };
    match provider {
        Provider::S3 => ": reading needs the permission s3:GetObject",
        Provider::Google => ": reading needs the permission storage.objects.get",
        Provider::Azure => ": reading needs the role Storage Blob Data Reader",
    }
}

/// Why a store refused or failed a request, in one line. The library's own text has several, with the
/// whole response in them.
#[must_use]
pub fn reason(error: &object_store::Error) -> String {
    let mut cause: &dyn Error = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    let text = cause.to_string();
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        Some(rest.split_once("</")?.0.trim())
    };
    let detail = element("Code").zip(element("Message"));
    let response = text.strip_prefix("Server returned non-2xx status code: ");
    // Without the body, which may contain anything if a store did not write it.
    let status = response.and_then(|response| response.split([':', '\n']).next());
    let line = match (status, detail) {
        (Some(status), Some((code, message))) => format!("{status} ({code}: {message})"),
        (None, Some((code, message))) => format!("{code}: {message}"),
        (Some(status), None) => status.to_owned(),
        (None, None) => text,
    };
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(text: &str) -> String {
        reason(&object_store::Error::Generic { store: "S3", source: text.into() })
    }

    #[test]
    fn a_response_becomes_one_line() {
        let status = "Server returned non-2xx status code: ";
        let body = "<?xml version=\"1.0\"?>\n<Error><Code>NoSuchBucket</Code>\n<Message>The bucket \
                    does\nnot exist</Message><AWSAccessKeyId>AKIA</AWSAccessKeyId></Error>";
        for (text, line) in [
            (
                format!("{status}404 Not Found: {body}"),
                "404 Not Found (NoSuchBucket: The bucket does not exist)",
            ),
            (format!("{status}500 Internal Server Error: "), "500 Internal Server Error"),
            (format!("{status}502 Bad Gateway: <html>\n<b>nginx</b>"), "502 Bad Gateway"),
            (
                format!("Server returned error response: {body}"),
                "NoSuchBucket: The bucket does not exist",
            ),
            (
                String::from("127.0.0.1:9000: Connection refused"),
                "127.0.0.1:9000: Connection refused",
            ),
        ] {
            assert_eq!(failed(&text), line);
        }
    }
}
