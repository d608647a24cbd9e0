//! What the page can ask for. Keys and values travel as base64, since they are bytes.

use super::activity::Activity;
use super::{cluster, key, tree};
use crate::client::CtlClient;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keel_tools::exit::ExitError;
use serde_json::Value;

/// The calls of the page.
pub(super) struct Api {
    client: CtlClient,
    activity: Activity,
}

impl Api {
    pub(super) fn new(client: CtlClient) -> Api {
        Api { activity: Activity::new(client.clone()), client }
    }

    pub(super) async fn call(&self, path: &str, arguments: &Value) -> Result<Value, ExitError> {
        let client = &self.client;
        let bytes = |name| bytes_of(arguments, name);
        let revision = || arguments["revision"].as_i64().unwrap_or_default();
        match path {
            "/cluster" => cluster::state(client).await,
            "/level" => tree::level(client, &bytes("prefix")?, &bytes("after")?).await,
            "/weights" => tree::weights(client, &bytes("prefix")?).await,
            "/activity" => self.activity.so_far(),
            "/key" => key::read(client, bytes("key")?).await,
            "/put" => key::put(client, bytes("key")?, bytes("value")?, revision()).await,
            "/delete" => key::delete(client, bytes("key")?, revision()).await,
            _ => Err(ExitError::new(format!("there is no call {path}"))),
        }
    }
}

/// An argument; empty if it is missing.
fn bytes_of(arguments: &Value, name: &str) -> Result<Vec<u8>, ExitError> {
    let text = arguments[name].as_str().unwrap_or_default();
    STANDARD.decode(text).map_err(|error| ExitError::new(format!("{name} is no base64: {error}")))
}
