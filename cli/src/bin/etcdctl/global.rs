//! The global flags of etcdctl, which every command accepts.

use super::discovery;
use super::login::Identity;
use super::output::OutputFormat;
use clap::builder::{PossibleValue, TypedValueParser};
use clap::{Arg, ArgAction, Args, Command, ValueEnum};
use keel_host::settings::endpoint::TlsFlags;
use keel_tools::command_line;
use keel_tools::exit::ExitError;
use keel_tools::formats::NO_FORM;
use secrecy::{ExposeSecret, SecretString};
use std::ffi::OsStr;
use std::time::Duration;

/// The global flags.
#[derive(Debug, Args)]
pub(crate) struct Global {
    /// gRPC endpoints, separated by commas
    #[arg(long, global = true, hide = true, action = ArgAction::Append,
        default_value = "127.0.0.1:2379")]
    endpoints: Vec<String>,
    /// Print the values of all global flags
    #[arg(long, global = true, hide = true)]
    pub(crate) debug: bool,
    /// Output format: fields, json, protobuf, simple or table
    #[arg(short = 'w', long, global = true, hide = true, default_value = "simple",
        value_parser = FormatName)]
    write_out: String,
    /// Print byte strings and ids in hexadecimal
    #[arg(long, global = true, hide = true)]
    pub(crate) hex: bool,
    /// Timeout for connecting to an endpoint
    #[arg(long, global = true, hide = true, default_value = "2s",
        value_parser = command_line::duration)]
    pub(crate) dial_timeout: Duration,
    /// Timeout for a command, without the dial timeout; 5s for short commands if unset
    #[arg(long, global = true, hide = true, value_parser = command_line::duration)]
    pub(crate) command_timeout: Option<Duration>,
    /// Interval between keepalive pings on a connection
    #[arg(long, global = true, hide = true, default_value = "2s",
        value_parser = command_line::duration)]
    pub(crate) keepalive_time: Duration,
    /// Timeout for the response to a keepalive ping
    #[arg(long, global = true, hide = true, default_value = "6s",
        value_parser = command_line::duration)]
    pub(crate) keepalive_timeout: Duration,
    /// Maximum size of a request, in bytes; 0 means 2 MiB
    #[arg(long, global = true, hide = true, default_value_t = 0)]
    pub(crate) max_request_bytes: i64,
    /// Maximum size of a response, in bytes; 0 means 2 GiB
    #[arg(long, global = true, hide = true, default_value_t = 0)]
    pub(crate) max_recv_bytes: i64,
    /// Connect without TLS to endpoints that have no scheme
    #[arg(long, global = true, hide = true, default_value = "true")]
    insecure_transport: bool,
    /// Accept discovered endpoints without TLS, and without a check of the domain's certificate
    #[arg(long, global = true, hide = true, default_value = "true")]
    insecure_discovery: bool,
    /// Skip verification of the server's certificate
    #[arg(long, global = true, hide = true)]
    insecure_skip_tls_verify: bool,
    /// Client certificate for TLS, a PEM file
    #[arg(long, global = true, hide = true)]
    cert: Option<String>,
    /// Private key of the client certificate, a PEM file
    #[arg(long, global = true, hide = true)]
    key: Option<String>,
    /// CA certificates that verify the server's certificate, a PEM file
    #[arg(long, global = true, hide = true)]
    cacert: Option<String>,
    /// JWT for authentication, instead of a user name and password
    #[arg(long, global = true, hide = true)]
    auth_jwt_token: Option<SecretString>,
    /// User for authentication, as username or username:password; prompts for a missing password
    #[arg(long, global = true, hide = true)]
    user: Option<SecretString>,
    /// Password for authentication; the user name may then contain colons
    #[arg(long, global = true, hide = true)]
    password: Option<SecretString>,
    /// Domain whose DNS SRV records name the endpoints
    #[arg(short = 'd', long, global = true, hide = true)]
    discovery_srv: Option<String>,
    /// Suffix of the service name in the SRV records, after etcd-client-
    #[arg(long, global = true, hide = true)]
    discovery_srv_name: Option<String>,
}

impl Global {
    /// The endpoints of all lists.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.endpoints.iter().flat_map(|list| endpoints_in(list)).collect()
    }

    /// The output format.
    pub(super) fn format(&self) -> Result<OutputFormat, ExitError> {
        OutputFormat::from_str(&self.write_out, false).map_err(|_| ExitError::feature(NO_FORM))
    }

    /// Flags that name a file must not be empty.
    pub(crate) fn refuse_nameless_files(&self) -> Result<(), ExitError> {
        let files = [("cert", &self.cert), ("key", &self.key), ("cacert", &self.cacert)];
        for (flag, file) in files {
            if file.as_deref() == Some("") {
                let line = format!("empty string is passed to --{flag} option");
                return Err(ExitError::arguments(line));
            }
        }
        Ok(())
    }

    /// Replaces the endpoints by those that the domain's DNS records name, if there are any.
    pub(crate) fn discover(&mut self) -> Result<(), ExitError> {
        let Some(domain) = self.domain() else { return Ok(()) };
        let service = self.discovery_srv_name.as_deref();
        let found = discovery::endpoints(domain, service, self.insecure_discovery)?;
        if !found.is_empty() {
            self.endpoints = found;
        }
        Ok(())
    }

    fn domain(&self) -> Option<&str> {
        self.discovery_srv.as_deref().filter(|domain| !domain.is_empty())
    }

    /// How the client authenticates.
    pub(crate) fn identity(&self) -> Result<Identity, ExitError> {
        match self.auth_jwt_token.as_ref().map(ExposeSecret::expose_secret) {
            None | Some("") => {
                Ok(Identity::user(self.user.as_ref(), self.password.as_ref(), "Password: "))
            }
            Some(token) => Identity::token(token),
        }
    }

    /// The TLS flags.
    pub(super) fn tls(&self) -> TlsFlags<'_> {
        TlsFlags {
            cert: self.cert.as_deref(),
            key: self.key.as_deref(),
            cacert: self.cacert.as_deref(),
            plain: self.insecure_transport,
            blind: self.insecure_skip_tls_verify,
            domain: self.domain().filter(|_| !self.insecure_discovery),
        }
    }
}

/// The endpoints of one list. To etcd it is a record of CSV, so its items may be quoted, and it ends
/// with its line. Here it goes on if a comma stands at the line break.
fn endpoints_in(list: &str) -> Vec<String> {
    let mut endpoints = Vec::new();
    for item in list.split(',').map(str::trim) {
        let first = item.lines().next().unwrap_or_default();
        let endpoint = first.trim().trim_matches('"').trim();
        if !endpoint.is_empty() {
            endpoints.push(endpoint.to_owned());
        }
        if first != item {
            eprintln!(
                "Warning: the endpoints after {endpoint} are ignored. Put commas between them."
            );
            break;
        }
    }
    endpoints
}

/// Takes any name of a format, and offers the known ones for completion. As in etcd, only the last
/// name on a line counts, and only for a command that has formats.
#[derive(Clone, Copy, Debug)]
struct FormatName;

impl TypedValueParser for FormatName {
    type Value = String;

    fn parse_ref(&self, _: &Command, _: Option<&Arg>, name: &OsStr) -> Result<String, clap::Error> {
        Ok(name.to_string_lossy().into_owned())
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(
            OutputFormat::value_variants().iter().filter_map(ValueEnum::to_possible_value),
        ))
    }
}
