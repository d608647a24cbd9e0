//! Creations and deletions through the library's client of S3, in a bucket that refuses what a test wants.

use super::{ObjectCreator, ObjectDeleter, reason};
use async_trait::async_trait;
use http_body_util::BodyExt;
use object_store::aws::AmazonS3Builder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStore, RetryConfig};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

const STATUSES: [u16; 18] =
    [301, 304, 400, 401, 403, 404, 405, 408, 409, 411, 412, 417, 422, 429, 500, 501, 502, 503];
const BODIES: [&str; 5] = [
    "",
    "<Error><Code>NotImplemented</Code><Message>Not here.</Message></Error>",
    "<Error><Code>InvalidArgument</Code><Message>Missing Content-MD5.</Message></Error>",
    "<html><h1>nginx</h1>",
    r#"{"error": "unsupported"}"#,
];
/// In place of a status: the connection breaks.
const UNANSWERED: u16 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Create,
    Overwrite,
    DeleteMany,
    DeleteOne,
    List,
}
use Request::{Create, DeleteMany, DeleteOne, List, Overwrite};

#[derive(Debug, Default)]
struct BucketState {
    objects: BTreeMap<String, String>,
    /// The kinds of requests that fail, how many times more, and the response.
    failing: (&'static [Request], usize, (u16, &'static str)),
    seen: Vec<Request>,
}

impl BucketState {
    fn respond(&mut self, request: Request, key: &str, body: &str) -> (u16, String) {
        self.seen.push(request);
        let (kinds, times, (status, text)) = &mut self.failing;
        if kinds.contains(&request) && *times > 0 {
            *times -= 1;
            return (*status, (*text).into());
        }
        match request {
            Create if self.objects.contains_key(key) => return (412, String::new()),
            Create | Overwrite => drop(self.objects.insert(key.into(), body.into())),
            DeleteOne if self.objects.remove(key).is_none() => return (404, String::new()),
            DeleteOne => {}
            DeleteMany => {
                self.objects.retain(|key, _| !body.contains(&format!("<Key>{key}</Key>")));
                let done = "<DeleteResult><Deleted><Key>a</Key></Deleted></DeleteResult>";
                return (200, done.into());
            }
            List => return (200, self.listing()),
        }
        (200, String::new())
    }

    fn listing(&self) -> String {
        let rest = "<Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
        let entry = |key| format!("<Contents><Key>{key}</Key>{rest}</Contents>");
        let entries: String = self.objects.keys().map(entry).collect();
        format!("<ListBucketResult>{entries}</ListBucketResult>")
    }
}

#[derive(Clone, Debug, Default)]
struct Bucket(Arc<Mutex<BucketState>>);

impl Bucket {
    fn state(&self) -> MutexGuard<'_, BucketState> {
        self.0.lock().expect("no test has failed")
    }

    fn store(&self, deletes_singly: bool) -> Arc<dyn ObjectStore> {
        let builder = AmazonS3Builder::new()
            .with_endpoint("https://store.invalid")
            .with_bucket_name("bucket")
            .with_access_key_id("any")
            .with_secret_access_key("any")
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_disable_bulk_delete(deletes_singly)
            .with_http_connector(self.clone());
        Arc::new(builder.build().expect("nothing is missing"))
    }
}

impl HttpConnector for Bucket {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Bucket {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let kind = match head.method.as_str() {
            "PUT" if head.headers.contains_key("if-none-match") => Create,
            "PUT" => Overwrite,
            "POST" => DeleteMany,
            "DELETE" => DeleteOne,
            _ => List,
        };
        let key = head.uri.path().trim_start_matches("/bucket/");
        let (status, text) = self.state().respond(kind, key, &String::from_utf8_lossy(&body));
        if status == UNANSWERED {
            return Err(HttpError::new(HttpErrorKind::Interrupted, io::Error::other("reset")));
        }
        let response = http::Response::builder().status(status).header("etag", "\"1\"");
        Ok(response.body(text.into()).expect("the status is valid"))
    }
}

/// A bucket with its only client. Errors are given as their reasons.
struct Archive {
    bucket: Bucket,
    creator: ObjectCreator,
    deleter: ObjectDeleter,
}

impl Archive {
    fn new() -> Archive {
        let bucket = Bucket::default();
        let creator = ObjectCreator::new(bucket.store(false), Some(bucket.store(false)), true);
        let deleter = ObjectDeleter::new(bucket.store(false), Some(bucket.store(true)));
        Archive { bucket, creator, deleter }
    }

    fn fail(&self, kinds: &'static [Request], times: usize, response: (u16, &'static str)) {
        self.bucket.state().failing = (kinds, times, response);
    }

    async fn create(&self, name: usize, content: &'static str) -> Result<bool, String> {
        self.creator.create(&path(name), &content.into()).await.map_err(|error| reason(&error))
    }

    async fn delete(&self, names: impl IntoIterator<Item = usize>) -> Result<(), String> {
        let paths: Vec<_> = names.into_iter().map(path).collect();
        self.deleter.delete(&paths).await.map_err(|error| reason(&error))
    }

    fn fill(&self, count: usize) {
        self.bucket.state().objects.extend((0..count).map(|it| (path(it).into(), "old".into())));
    }

    fn contents(&self) -> Vec<String> {
        self.bucket.state().objects.values().cloned().collect()
    }

    fn count(&self, kind: Request) -> usize {
        self.bucket.state().seen.iter().filter(|seen| **seen == kind).count()
    }
}

fn path(name: usize) -> Path {
    Path::from(format!("log/{name:04}"))
}

fn responses() -> impl Iterator<Item = (u16, &'static str)> {
    STATUSES.into_iter().flat_map(|status| BODIES.map(|body| (status, body)))
}

#[tokio::test]
async fn plain_requests_serve_whatever_the_refusal() {
    for response in responses() {
        let archive = Archive::new();
        archive.fail(&[Create, DeleteMany], usize::MAX, response);
        for name in 0..6 {
            assert_eq!(archive.create(name, "new").await, Ok(true), "{response:?}");
        }
        assert_eq!(archive.contents(), ["new"; 6], "{response:?}");
        // The objects 7 and 8 do not exist.
        for names in [[0, 1], [7, 2], [3, 8], [4, 5]] {
            assert_eq!(archive.delete(names).await, Ok(()), "{response:?}");
        }
        assert!(archive.contents().is_empty(), "{response:?}");
        // Two objects get two attempts each, and one response asks for another with a checksum.
        assert!(archive.count(Create) <= 5 && archive.count(DeleteMany) == 2, "{response:?}");
    }
}

#[tokio::test]
async fn a_bulk_deletion_that_gets_an_error_as_its_success_is_refused() {
    for body in BODIES {
        let archive = Archive::new();
        archive.fill(3);
        archive.fail(&[DeleteMany], usize::MAX, (200, body));
        assert_eq!(archive.delete(0..3).await, Ok(()), "{body}");
        assert!(archive.contents().is_empty(), "{body}");
    }
}

#[tokio::test]
async fn a_passing_failure_overwrites_nothing() {
    // 501 is the store's own word that it lacks the condition.
    for (response, times) in responses().filter(|it| it.0 != 501).flat_map(|it| [(it, 1), (it, 3)])
    {
        let archive = Archive::new();
        archive.fail(&[Create], times, response);
        assert_eq!(archive.create(0, "old").await, Ok(true), "{response:?}");
        assert!(times > 1 || archive.count(Overwrite) == 0, "{response:?}");
        for _ in 0..2 {
            assert_eq!(archive.create(0, "new").await, Ok(false), "{response:?}");
        }
        assert_eq!(archive.contents(), ["old"], "{response:?}");
    }
}

#[tokio::test]
async fn a_denial_is_reported_and_changes_no_later_request() {
    for response in responses().chain([(UNANSWERED, "")]) {
        let archive = Archive::new();
        archive.fill(30);
        archive.fail(&[Create, Overwrite, DeleteMany, DeleteOne], usize::MAX, response);
        for _ in 0..3 {
            assert!(archive.create(30, "new").await.is_err(), "{response:?}");
            assert!(archive.delete(0..30).await.is_err(), "{response:?}");
        }
        let plain = if response.0 == UNANSWERED { 0 } else { 3 };
        assert_eq!([Overwrite, DeleteOne].map(|it| archive.count(it)), [plain; 2], "{response:?}");

        archive.fail(&[], 0, response);
        assert_eq!(archive.create(0, "new").await, Ok(false), "{response:?}");
        assert_eq!(archive.delete(1..30).await, Ok(()), "{response:?}");
        assert_eq!((archive.contents(), archive.count(DeleteOne)), (vec!["old".into()], plain));
    }
}

#[tokio::test]
async fn a_missing_bucket_is_named() {
    let archive = Archive::new();
    let missing = (404, "<Error><Code>NoSuchBucket</Code><Message>None.</Message></Error>");
    archive.fail(&[Create, Overwrite, DeleteMany, DeleteOne, List], usize::MAX, missing);
    let expected = "404 Not Found (NoSuchBucket: None.)";
    assert_eq!(archive.create(0, "new").await, Err(expected.into()));
    assert_eq!(archive.delete(0..2).await, Err(expected.into()));
}

#[tokio::test]
async fn the_condition_returns_when_the_store_takes_or_demands_it() {
    for (status, now_refused, most) in
        [(400, &[][..], 512), (501, &[], 512), (400, &[Overwrite], 1)]
    {
        let archive = Archive::new();
        archive.fail(&[Create], usize::MAX, (status, ""));
        for name in 0..20 {
            assert_eq!(archive.create(name, "old").await, Ok(true));
        }
        archive.fail(now_refused, usize::MAX, (403, ""));
        for _ in 0..most {
            assert!(archive.create(20, "other").await.is_ok() || !now_refused.is_empty());
        }
        assert_eq!(archive.create(0, "new").await, Ok(false), "{status}");
        assert_eq!(archive.contents()[0], "old");
    }
}
