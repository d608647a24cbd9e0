//! What the page can ask for. Keys and values travel as base64, since they are bytes.

use super::activity::Activity;
use super::cluster::ClusterView;
use super::value::Secrets;
use super::{autopilot, key, leases, search, space, tree, users};
use crate::client::CtlClient;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keel_tools::exit::ExitError;
use serde_json::{Value, json};

/// The calls of the page.
pub(super) struct Api {
    client: CtlClient,
    is_read_only: bool,
    cluster: ClusterView,
    activity: Activity,
}

impl Api {
    pub(super) fn new(client: CtlClient, is_read_only: bool) -> Api {
        let (cluster, activity) = (ClusterView::new(client.clone()), Activity::new(client.clone()));
        Api { client, is_read_only, cluster, activity }
    }

    pub(super) async fn call(&self, path: &str, arguments: &Value) -> Result<Value, ExitError> {
        let client = &self.cluster.source();
        let bytes = |name| bytes_of(arguments, name);
        let text = |name: &str| arguments[name].as_str().unwrap_or_default();
        let is_set = |name: &str| arguments[name] == true;
        let revision = arguments["revision"].as_i64().unwrap_or_default();
        let secrets = if is_set("reveal") { Secrets::Revealed } else { Secrets::Hidden };
        match path {
            "/session" => Ok(json!({
                "endpoints": self.client.endpoints,
                "user": users::current(client),
                "readOnly": self.is_read_only,
            })),
            "/cluster" => self.cluster.state(arguments["living"].as_u64()).await,
            "/space" => space::shares(client).await,
            "/autopilot" => Ok(autopilot::status(&self.client).await),
            "/activity" => self.activity.so_far(),
            "/level" => {
                tree::level(client, &bytes("prefix")?, &bytes("from")?, is_set("sizes")).await
            }
            "/weights" => tree::weights(client, &bytes("prefix")?).await,
            "/search" => {
                let (prefix, from) = (bytes("prefix")?, bytes("from")?);
                search::keys(client, &prefix, &from, text("text"), is_set("values")).await
            }
            "/key" => key::read(client, bytes("key")?, secrets).await,
            "/history" => key::history(client, &bytes("key")?, revision, secrets).await,
            "/leases" => leases::list(client, text("from")).await,
            "/lease" => leases::one(client, text("id")).await,
            "/users" => users::list(client).await,
            "/put" | "/delete" if self.is_read_only => {
                Err(ExitError::new("this console was started with --read-only"))
            }
            "/put" => key::put(client, bytes("key")?, bytes("value")?, revision, secrets).await,
            "/delete" => key::delete(client, bytes("key")?, revision, secrets).await,
            _ => Err(ExitError::new(format!("there is no call {path}"))),
        }
    }
}

/// An argument; empty if it is missing.
fn bytes_of(arguments: &Value, name: &str) -> Result<Vec<u8>, ExitError> {
    let text = arguments[name].as_str().unwrap_or_default();
    STANDARD
        .decode(text)
        .map_err(|error| ExitError::new(format!("{name} is not valid base64: {error}")))
}
