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
use std::sync::Arc;
use std::{io, iter};

/// How the library's errors begin that name a missing variable, or quote a switch, a number or a duration.
const HARMLESS: [&str; 3] = ["Missing ", "Account must be specified", "failed to parse "];

/// Opens a bucket, with `more` options than the variables give. No request is sent yet.
pub(super) fn open_bucket(
    provider: Provider,
    bucket: &str,
    tls: &Connector,
    more: &[(&str, &str)],
) -> Result<Arc<dyn ObjectStore>, Failure> {
    let tls = ca_bundle(provider).unwrap_or_else(|| tls.clone());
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
    let opened = match provider {
        Provider::S3 => build!(AmazonS3Builder, "bucket"),
        Provider::Google => build!(GoogleCloudStorageBuilder, "bucket"),
        Provider::Azure => build!(MicrosoftAzureBuilder, "container_name"),
    };
    opened.map_err(|error| {
        let (scheme, why) = (provider.scheme(), why_unopened(provider, &error));
        Failure::new(format!("cannot open {scheme}://{bucket}: {why}"))
    })
}

/// The library's errors about credentials may quote them, so only those are passed on that are known not to.
fn why_unopened(provider: Provider, error: &Error) -> String {
    let (reason, credentials) = (reason(error), provider.credentials());
    let mut causes = iter::successors(Some(error as &dyn StdError), |&cause| cause.source());
    if matches!(error, Error::NotSupported { .. }) {
        // `StoreConnector` has worded it.
        reason
    } else if causes.any(|cause| cause.is::<io::Error>())
        || HARMLESS.iter().any(|start| reason.starts_with(start))
    {
        format!("{reason} (credentials belong in {credentials})")
    } else {
        let prefix = provider.prefix();
        format!(
            "the credentials are malformed: check {credentials}, and the other {prefix} variables"
        )
    }
}

/// As in Amazon's tools, the CAs of `AWS_CA_BUNDLE` take the place of the machine's.
fn ca_bundle(provider: Provider) -> Option<Connector> {
    let path = std::env::var_os("AWS_CA_BUNDLE").filter(|_| provider == Provider::S3)?;
    let path = path.to_str().map_or(&*path, |text| text.trim().as_ref());
    let path = Some(path).filter(|path| !path.is_empty())?;
    let trust = Trust::Signed(path.into(), AllowedNames::Everybody);
    Some(Connector::new(Arc::new(ClientTls::new(None, Suites::default(), trust))))
}
