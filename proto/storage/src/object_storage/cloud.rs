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
use std::sync::Arc;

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
        let hint = match error {
            // Such as credentials of which a part is missing.
            Error::Generic { .. } => format!(" (credentials belong in {})", provider.credentials()),
            _ => String::new(),
        };
        let scheme = provider.scheme();
        Failure::new(format!("cannot open {scheme}://{bucket}: {}{hint}", reason(&error)))
    })
}

/// As in Amazon's tools, the CAs of `AWS_CA_BUNDLE` take the place of the machine's.
fn ca_bundle(provider: Provider) -> Option<Connector> {
    let path = std::env::var("AWS_CA_BUNDLE").ok().filter(|_| provider == Provider::S3)?;
    let path = Some(path.trim()).filter(|path| !path.is_empty())?;
    let trust = Trust::Signed(path.into(), AllowedNames::Everybody);
    Some(Connector::new(Arc::new(ClientTls::new(None, Suites::default(), trust))))
}
