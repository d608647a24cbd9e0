//! `console`: a page in the browser that shows the cluster and its keys, and changes them.
//!
//! ```text
//!   browser ─► http (only requests of this page) ─► api ─► CtlClient, with the user's own rights
//! ```

mod activity;
mod api;
mod autopilot;
mod cluster;
mod http;
mod key;
mod leases;
mod search;
mod space;
mod tree;
mod users;
mod value;

use super::client::CtlClient;
use api::Api;
use clap::Args as ClapArgs;
use http::{Console, secret};
use keel_tools::exit::ExitError;
use keel_tools::stdout::say;
use secrecy::ExposeSecret;
use std::net::Ipv4Addr;
use std::rc::Rc;
use tokio::net::TcpListener;
use tokio::task::LocalSet;

/// Arguments of `console`.
#[derive(Debug, ClapArgs)]
pub(crate) struct ConsoleArgs {
    /// Port on this machine's loopback address; 0 takes a free one
    #[arg(long, default_value_t = 0)]
    port: u16,
    /// Show the cluster, and refuse every change
    #[arg(long)]
    read_only: bool,
    #[arg(hide = true)]
    words: Vec<String>,
}

/// Serves the page until the program is ended.
pub(super) async fn run(client: CtlClient, args: ConsoleArgs) -> Result<(), ExitError> {
    if !args.words.is_empty() {
        return Err(ExitError::arguments("console command accepts no arguments"));
    }
    // Wrong flags and passwords are told here, and not in the browser.
    client.log_in().await?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port)).await;
    let listener =
        listener.map_err(|error| ExitError::from(error).behind("cannot serve the console"))?;
    let address = listener.local_addr()?;
    let console = Console { secret: secret()?, api: Api::new(client, args.read_only) };
    say(format!("http://{address}/#{}", console.secret.expose_secret()))?;
    eprintln!(
        "Open this address in a browser on this machine. Whoever has it acts with your permissions."
    );
    LocalSet::new().run_until(http::serve(listener, Rc::new(console))).await
}
