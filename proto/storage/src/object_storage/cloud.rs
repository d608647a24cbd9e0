//! The stores of Amazon, Google and Azure, configured by environment variables.

use super::http::StoreConnector;
use super::url::Provider;
use super::{reason, variables};
use keel_host::Failure;
use keel_host::tls::{AllowedNames, ClientTls, Connector, Suites, Trust};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{Error, ObjectStore};
use std::error::Error as StdError;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, iter};

/// How the library's errors begin that name a missing variable.
const MISSING: [&str; 2] = ["Missing ", "Account must be specified"];
/// How those begin that quote a switch, a number or a duration.
const UNPARSED: &str = "failed to parse ";

/// Opens a bucket, with `more` options than the variables give. No request is sent yet.
pub(super) fn open_bucket(
    provider: Provider,
    bucket: &str,
    tls: &Connector,
    more: &[(&str, &str)],
) -> Result<Arc<dyn ObjectStore>, Failure> {
    let bundled = ca_bundle(provider).as_deref().map(trusting).transpose()?;
    let built = build(provider, bucket, bundled.unwrap_or_else(|| tls.clone()), more)?;
    built.map_err(|error| unopened(provider, bucket, &error))
}

/// Refuses what [`open_bucket`] would, except that credentials and files may be missing.
pub(super) fn check_bucket(
    provider: Provider,
    bucket: &str,
    tls: &Connector,
) -> Result<(), Failure> {
    if let Some(path) = ca_bundle(provider).filter(|path| path.exists()) {
        trusting(&path)?;
    }
    match build(provider, bucket, tls.clone(), &[])? {
        Err(error) if !lacks_credentials(&error) => Err(unopened(provider, bucket, &error)),
        _ => Ok(()),
    }
}

/// What the library makes of the variables, if they have passed our own check.
fn build(
    provider: Provider,
    bucket: &str,
    tls: Connector,
    more: &[(&str, &str)],
) -> Result<object_store::Result<Arc<dyn ObjectStore>>, Failure> {
    let http = StoreConnector { provider, tls };
    // Each of these types has its own builder, with the same methods.
    macro_rules! build {
        ($builder:ty, $bucket:literal) => {{
            let mut builder = <$builder>::new();
            let fixed = [&[($bucket, bucket)], more].concat();
            for (option, value) in variables::options(provider.prefix(), &fixed)? {
                builder = builder.with_config(option, value);
            }
            let built = builder.with_http_connector(http).build();
            built.map(|store| Arc::new(store) as Arc<dyn ObjectStore>)
        }};
    }
    Ok(match provider {
        Provider::S3 => build!(AmazonS3Builder, "bucket"),
        Provider::Google => build!(GoogleCloudStorageBuilder, "bucket"),
        Provider::Azure => build!(MicrosoftAzureBuilder, "container_name"),
    })
}

fn unopened(provider: Provider, bucket: &str, error: &Error) -> Failure {
    let (scheme, why) = (provider.scheme(), why_unopened(provider, error));
    Failure::new(format!("cannot open {scheme}://{bucket}: {why}"))
}

/// Whether a variable is missing, or a file that one names cannot be read.
fn lacks_credentials(error: &Error) -> bool {
    let mut causes = iter::successors(Some(error as &dyn StdError), |&cause| cause.source());
    causes.any(|cause| cause.is::<io::Error>())
        || MISSING.iter().any(|start| reason(error).starts_with(start))
}

/// The library's errors about credentials may quote them, so only those are passed on that are known not to.
fn why_unopened(provider: Provider, error: &Error) -> String {
    let (reason, credentials) = (reason(error), provider.credentials());
    if matches!(error, Error::NotSupported { .. }) {
        // `StoreConnector` has worded it.
        reason
    } else if lacks_credentials(error) || reason.starts_with(UNPARSED) {
        format!("{reason} (credentials belong in {credentials})")
    } else {
        let prefix = provider.prefix();
        format!(
            "the credentials are malformed: check {credentials}, and the other {prefix} variables"
        )
    }
}

/// As in Amazon's tools, the CAs of `AWS_CA_BUNDLE` take the place of the machine's.
fn ca_bundle(provider: Provider) -> Option<PathBuf> {
    let path = std::env::var_os("AWS_CA_BUNDLE").filter(|_| provider == Provider::S3)?;
    let path = path.to_str().map_or(&*path, |text| text.trim().as_ref());
    (!path.is_empty()).then(|| path.into())
}

/// Reads the bundle at once: a member that cannot use it would serve, and archive nothing.
fn trusting(bundle: &Path) -> Result<Connector, Failure> {
    let trust = Trust::Signed(bundle.into(), AllowedNames::Everybody);
    let connector = Connector::new(Arc::new(ClientTls::new(None, Suites::default(), trust)));
    connector.check().map_err(|error| Failure::new(format!("AWS_CA_BUNDLE: {error}")))?;
    Ok(connector)
}
