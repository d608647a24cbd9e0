//! The environment variables that configure a store, by the library's names. The library takes them as
//! they are, and a few wrong ones end the process with its first request; so they are checked here.

use http::Uri;
use keel_host::Failure;
use std::str::FromStr;

/// Ends of the names of variables that contain a URL.
const URLS: [&str; 7] = [
    "_ENDPOINT",
    "_ENDPOINT_URL",
    "_ENDPOINT_URL_S3",
    "_ENDPOINT_URL_STS",
    "_BASE_URL",
    "_FULL_URI",
    "_AUTHORITY_HOST",
];

/// The options of a store from the variables whose names begin with `prefix`, in the order of names;
/// then the `fixed` ones.
pub(super) fn options<K: FromStr>(
    prefix: &str,
    fixed: &[(&str, &str)],
) -> Result<Vec<(K, String)>, Failure> {
    let mut set: Vec<_> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
        .filter(|(name, _)| name.starts_with(prefix))
        .collect();
    set.sort();
    let mut options = Vec::new();
    for (name, value) in set {
        // Others begin with the same letters, and mean something to other programs.
        let Ok(option) = name.to_ascii_lowercase().parse() else { continue };
        let value = value.to_str().ok_or_else(|| Failure::new(format!("{name} is not UTF-8")))?;
        // A secret that was saved to a file ends with a line end, and an empty variable is none.
        let value = value.trim();
        if !value.is_empty() {
            check(&name, value).map_err(|why| Failure::new(format!("{name} {why}")))?;
            options.push((option, value.to_owned()));
        }
    }
    options.extend(
        fixed.iter().filter_map(|(name, value)| Some((name.parse().ok()?, (*value).into()))),
    );
    Ok(options)
}

/// What is wrong with a value, which is not shown: it may be a secret.
fn check(name: &str, value: &str) -> Result<(), &'static str> {
    let is_url = !name.contains("_USE_") && URLS.iter().any(|end| name.ends_with(end));
    let host = |uri: Uri| {
        let is_http = ["http", "https"].contains(&uri.scheme_str()?);
        uri.authority().filter(|host| is_http && !host.as_str().contains('@')).map(drop)
    };
    if is_url && value.parse().ok().and_then(host).is_none() {
        return Err("is not a URL: write http://HOST:PORT or https://HOST, without credentials");
    }
    if name.ends_with("_REGION") && !value.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
        return Err("is not the name of a region");
    }
    // A service account's key is JSON.
    if !value.starts_with('{') && !value.chars().all(|c| c.is_ascii_graphic() || c == ' ') {
        return Err("contains a character that is not ASCII, or a line end");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_would_end_the_process_are_refused() {
        for (name, value, is_good) in [
            ("AWS_ENDPOINT", "http://127.0.0.1:9000", true),
            ("AWS_ENDPOINT_URL_S3", "https://minio/", true),
            ("AWS_ENDPOINT", "minio:9000", false),
            ("AWS_ENDPOINT", "127.0.0.1", false),
            ("AWS_ENDPOINT", "http://user:secret@minio", false),
            ("AWS_ENDPOINT", "http://mi nio", false),
            ("AZURE_USE_FABRIC_ENDPOINT", "true", true),
            ("AWS_REGION", "eu-central-1", true),
            ("AWS_REGION", "eu central", false),
            ("AWS_SECRET_ACCESS_KEY", "a/b+c=", true),
            ("AWS_SECRET_ACCESS_KEY", "a\u{201d}b", false),
            ("AWS_SESSION_TOKEN", "a\nb", false),
            ("AWS_TIMEOUT", "30 seconds", true),
            ("GOOGLE_SERVICE_ACCOUNT_KEY", "{\n}", true),
        ] {
            assert_eq!(check(name, value).is_ok(), is_good, "{name}={value}");
        }
    }
}
