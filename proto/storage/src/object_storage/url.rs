//! URLs of object stores, as people type them.

use keel_host::Failure;
use percent_encoding::percent_decode_str;
use std::fmt;
use std::path::PathBuf;

/// The forms of a URL, for errors.
const FORMS: &str = "use file:///PATH, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH";

/// What a URL names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageUrl {
    /// A file or directory of this machine.
    File(PathBuf),
    /// An object, or all objects whose names begin with a directory.
    Object {
        /// Who stores it.
        provider: Provider,
        /// The bucket, or the container of an Azure account.
        bucket: String,
        /// The name in the bucket, without slashes at its ends; empty for the whole bucket.
        key: String,
    },
}

/// A kind of object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// Amazon S3, and the many servers that speak its protocol.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
}

impl Provider {
    /// The scheme of its URLs.
    #[must_use]
    pub fn scheme(self) -> &'static str {
        match self {
            Provider::S3 => "s3",
            Provider::Google => "gs",
            Provider::Azure => "az",
        }
    }

    /// How the names of its variables begin.
    pub(super) fn prefix(self) -> &'static str {
        match self {
            Provider::S3 => "AWS_",
            Provider::Google => "GOOGLE_",
            Provider::Azure => "AZURE_",
        }
    }

    /// The variables in which credentials belong.
    pub(super) fn credentials(self) -> &'static str {
        match self {
            Provider::S3 => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            Provider::Google => "GOOGLE_APPLICATION_CREDENTIALS",
            Provider::Azure => "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
        }
    }
}

impl StorageUrl {
    /// Whether a text is meant as a URL, of whatever scheme. `./` before it makes it a path.
    #[must_use]
    pub fn is_url(text: &str) -> bool {
        split_scheme(text.trim()).is_some()
    }

    /// Parses a URL. The letter case of the scheme, white space around the URL, and doubled or trailing
    /// slashes do not matter. `%20` is a space; a percent sign that begins no such code is itself.
    ///
    /// # Errors
    ///
    /// What to write instead, without the credentials that the text may contain.
    pub fn parse(text: &str) -> Result<StorageUrl, Failure> {
        StorageUrl::parse_on(text, cfg!(windows)).map_err(Failure::new)
    }

    fn parse_on(text: &str, windows: bool) -> Result<StorageUrl, String> {
        let text = text.trim();
        if text.is_empty() {
            return Err(format!("the URL is empty: {FORMS}"));
        }
        let Some((scheme, rest)) = split_scheme(text) else {
            return Err(match may_have_credentials(text) {
                true => format!("the text is not a URL: {FORMS}, without credentials"),
                false => format!("{text:?} is not a URL: {FORMS}"),
            });
        };
        let provider = match scheme.to_ascii_lowercase().as_str() {
            "file" => return file_path(rest, windows).map(|path| StorageUrl::File(path.into())),
            "s3" => Provider::S3,
            "gs" => Provider::Google,
            "az" => Provider::Azure,
            _ => return Err(format!("{scheme}:// is not supported: {FORMS}")),
        };
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        let is_in_name = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let is_bucket = !bucket.is_empty() && bucket.chars().all(is_in_name);
        // A secret key may have a slash, so its `@` may stand in what looks like the path.
        if key.contains('?') || !is_bucket && may_have_credentials(rest) {
            let credentials = provider.credentials();
            return Err(format!(
                "a {scheme}:// URL contains no credentials and no query: set {credentials}, and \
                 write %3F for a question mark"
            ));
        }
        if !is_bucket {
            return Err(format!(
                "{bucket:?} in a {scheme}:// URL is not the name of a bucket: {FORMS}; a server's \
                 address belongs in a variable such as AWS_ENDPOINT"
            ));
        }
        let key = decoded(key)?;
        let parts: Vec<&str> = key.split('/').filter(|part| !part.is_empty()).collect();
        if parts.iter().any(|part| [".", ".."].contains(part)) {
            return Err(format!("{key:?} in a {scheme}:// URL contains \".\" or \"..\""));
        }
        Ok(StorageUrl::Object { provider, bucket: bucket.into(), key: parts.join("/") })
    }
}

/// The URL without escapes, for messages.
impl fmt::Display for StorageUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StorageUrl::File(path) => path.display().fmt(f),
            StorageUrl::Object { provider, bucket, key } => {
                write!(f, "{}://{bucket}/{key}", provider.scheme())
            }
        }
    }
}

fn split_scheme(text: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = text.split_once("://")?;
    let is_scheme = scheme.starts_with(|first: char| first.is_ascii_alphabetic())
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    is_scheme.then_some((scheme, rest))
}

/// A password may stand before an `@`, in a query, or in one of Azure's connection strings.
fn may_have_credentials(text: &str) -> bool {
    text.contains(['@', '?', '='])
}

fn decoded(text: &str) -> Result<String, String> {
    let text = percent_decode_str(text).decode_utf8();
    let text = text.map_err(|_| String::from("the URL's %-codes are not text in UTF-8"))?;
    match text.contains(|c: char| c.is_ascii_control()) {
        true => Err(String::from("the URL contains a control character")),
        false => Ok(text.into_owned()),
    }
}

/// The path in a `file://` URL: absolute, or relative if it begins with a dot.
fn file_path(rest: &str, windows: bool) -> Result<String, String> {
    let is_separator = |c: char| c == '/' || windows && c == '\\';
    let has_drive = |text: &str| windows && text.chars().nth(1) == Some(':');
    let path =
        decoded(rest.strip_prefix("localhost/").map_or(rest, |_| &rest["localhost".len()..]))?;
    let first = path.split(is_separator).next().unwrap_or_default();
    match first {
        "" if path.is_empty() => Err(format!("file:// names no path: {FORMS}")),
        // In a URL a drive follows a slash.
        "" if has_drive(&path[1..]) => Ok(path[1..].to_owned()),
        "" | "." | ".." => Ok(path),
        _ if has_drive(&path) => Ok(path),
        _ if may_have_credentials(&path) => {
            Err(String::from("a file:// URL has no host and no credentials: write file:///PATH"))
        }
        "~" => Err(String::from("file://~ is not the home directory: write its whole path")),
        _ => Err(format!(
            "file://{path} names the host {first:?}: write file:///{path}, or file://./{path} for a \
             path below the working directory"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_people_type_them() {
        for (text, shown) in [
            ("s3://bucket/etcd/a.db", "s3://bucket/etcd/a.db"),
            ("S3://bucket/etcd/a.db", "s3://bucket/etcd/a.db"),
            (" gs://bucket//etcd// \n", "gs://bucket/etcd"),
            ("az://container", "az://container/"),
            ("s3://bucket/a b%20c/50%", "s3://bucket/a b c/50%"),
            ("s3://bucket/%E2%82%AC#1%3F", "s3://bucket/€#1?"),
            ("file:///var/backups/", "/var/backups/"),
            ("File://localhost/var/a%20b?", "/var/a b?"),
            ("file://./backups", "./backups"),
            ("file://../backups", "../backups"),
            ("file:///C:/backups", "/C:/backups"),
        ] {
            let url = StorageUrl::parse_on(text, false).map(|url| url.to_string());
            assert_eq!(url.as_deref(), Ok(shown), "{text}");
        }
    }

    #[test]
    fn windows_has_drives() {
        for (text, shown) in [
            ("file:///C:/backups", "C:/backups"),
            (r"file://C:\backups", r"C:\backups"),
            (r"file://.\backups", r".\backups"),
            ("file:///backups", "/backups"),
        ] {
            let url = StorageUrl::parse_on(text, true).map(|url| url.to_string());
            assert_eq!(url.as_deref(), Ok(shown), "{text}");
        }
    }

    #[test]
    fn an_error_says_what_to_write_and_shows_no_secret() {
        for (text, part) in [
            ("", "the URL is empty: use file:///PATH, s3://BUCKET/PATH"),
            ("/var/backups", "\"/var/backups\" is not a URL: use file:///PATH"),
            ("user:hunter2@host/x?sig=hunter2", "the text is not a URL"),
            ("AccountName=a;AccountKey=hunter2", "the text is not a URL"),
            ("s3://KEY:hunter2/more@bucket/x", "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
            ("az://container?sig=hunter2", "set AZURE_STORAGE_ACCOUNT_NAME and"),
            ("file://user:hunter2@host/x", "has no host and no credentials"),
            ("ftp://user:hunter2@host/x", "ftp:// is not supported: use file:///PATH"),
            ("s3://KEY:hunter2@bucket/x", "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
            ("az://container/x?sig=hunter2", "set AZURE_STORAGE_ACCOUNT_NAME and"),
            ("s3://minio:9000/bucket", "\"minio:9000\" in a s3:// URL is not the name of a bucket"),
            ("s3:///x", "\"\" in a s3:// URL is not the name of a bucket"),
            ("s3://bucket/a/../b", "contains \".\" or \"..\""),
            ("s3://bucket/%FF", "not text in UTF-8"),
            ("gs://bucket/a%0Ab", "control character"),
            ("file://", "file:// names no path"),
            ("file://~/backups", "write its whole path"),
            ("file://var/backups", "write file:///var/backups, or file://./var/backups"),
        ] {
            let error = StorageUrl::parse_on(text, false).expect_err(text);
            assert!(error.contains(part), "{text}: {error}");
            assert!(!error.contains("hunter2") && !error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn a_file_may_be_called_like_a_scheme() {
        for text in ["s3", "s3:", "file:a.db", "C:\\a.db", "./s3://bucket/a", "a b://c", "://", "-"]
        {
            assert!(!StorageUrl::is_url(text), "{text}");
        }
        assert!(StorageUrl::is_url("FTP://host/x"));
    }
}
