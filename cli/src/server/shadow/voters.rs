//! The shadow as a client of the voters that `--shadow-of` names.

use hyper::Uri;
use keel_core::membership::shadow::{ClientAccess, VoterFacts};
use keel_host::settings::endpoint::{Address, TlsSettings};
use keel_host::text::invisible_end;
use keel_host::tls::go_error_text;
use keel_host::{Logger, http1};
use keel_machine::connect::ClientHost;
use keel_process::parser::Options;
use keel_process::parser::shadow::{login, tls_flags, voters};
use keel_server::Config;
use keel_server::links::GrpcConnection;
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::urls::origin;
use pb::auth_client::AuthClient;
use pb::cluster_client::ClusterClient;
use pb::kv_client::KvClient;
use pb::maintenance_client::MaintenanceClient;
use secrecy::{ExposeSecret, SecretString};
use std::cell::RefCell;
use std::time::Duration;
use tokio::time::timeout;
use tonic::metadata::MetadataMap;
use tonic::{Code, Extensions, Request, Response, Status};

/// The timeout of a connection, and of a request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The largest response, in bytes.
pub(super) const RESPONSE_MAX: usize = 128 << 20;

pub(super) struct Voters {
    pub(super) addresses: Vec<Address>,
    /// What the shadow needs to reach them.
    pub(super) access: ClientAccess,
    /// A user and its password.
    login: Option<(String, SecretString)>,
    /// The metadata from the last login. All connections share it, since a login is a write to the log.
    credentials: RefCell<Option<MetadataMap>>,
}

impl Voters {
    pub(super) fn of(options: &Options) -> Result<Voters, ExitError> {
        let tls = TlsSettings::of(tls_flags(options))?;
        let addresses = voters(options).map(|it| tls.address(it));
        let addresses = addresses.collect::<Result<Vec<_>, _>>()?;
        let access = match addresses.iter().any(|it| it.tls.is_some()) {
            false => ClientAccess::Plain,
            true if options.shadow_cert.is_none() => ClientAccess::Tls,
            true => ClientAccess::Certificate,
        };
        Ok(Voters { addresses, access, login: login(options)?, credentials: RefCell::default() })
    }

    /// Warns if the password is not what its file seems to hold: the voters would only say that it is wrong.
    pub(super) fn warn_of_invisible_end(&self, logger: &Logger) {
        let password = self.login.as_ref().map(|(_, password)| password.expose_secret());
        if let Some(end) = password.and_then(invisible_end) {
            logger.warn(
                "a space or an invisible character in --shadow-password-file is part of the \
                 password; if it is a mistake, remove it",
                &[("position", end.into())],
            );
        }
    }

    pub(super) async fn connect(&self, address: &Address) -> Result<Voter<'_>, Status> {
        let (host, url) = (ClientHost::new(address.tls.clone()), address.url());
        let opened = timeout(TIMEOUT, GrpcConnection::open(&host, &url)).await;
        let opened = opened.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let grpc = opened.map_err(|error| Status::unavailable(go_error_text(&error)))?;
        let origin = origin(&url).parse().map_err(|_| Status::unavailable("invalid URL"))?;
        Ok(Voter { voters: self, host, grpc, origin, url })
    }
}

/// A connection to one voter, with every call that a shadow makes.
pub(super) struct Voter<'a> {
    voters: &'a Voters,
    host: ClientHost,
    grpc: GrpcConnection,
    origin: Uri,
    pub(super) url: String,
}

macro_rules! calls {
    ($($client:ident::$method:ident($request:ident) -> $response:ident;)+) => {
        $(pub(super) async fn $method(&self, request: pb::$request) -> Result<pb::$response, Status> {
            let mut client = $client::with_origin(self.grpc.clone(), self.origin.clone())
                .max_decoding_message_size(RESPONSE_MAX);
            let request = Request::from_parts(self.credentials().await?, Extensions::new(), request);
            in_time(client.$method(request)).await.inspect_err(|status| self.on_refusal(status))
        })+
    };
}

impl Voter<'_> {
    calls! {
        ClusterClient::member_add(MemberAddRequest) -> MemberAddResponse;
        ClusterClient::member_list(MemberListRequest) -> MemberListResponse;
        KvClient::range(RangeRequest) -> RangeResponse;
        MaintenanceClient::hash_kv(HashKvRequest) -> HashKvResponse;
        MaintenanceClient::status(StatusRequest) -> StatusResponse;
    }

    /// Its status, if it belongs to this cluster.
    pub(super) async fn status_in(&self, cluster: u64) -> Result<pb::StatusResponse, Status> {
        let status = self.status(pb::StatusRequest {}).await?;
        match status.header.unwrap_or_default().cluster_id == cluster {
            true => Ok(status),
            false => Err(Status::failed_precondition("it belongs to another cluster")),
        }
    }

    pub(super) async fn facts(&self, status: &pb::StatusResponse, config: &Config) -> VoterFacts {
        VoterFacts {
            url: self.url.clone(),
            version: status.version.clone(),
            error: status.errors.first().cloned(),
            bytes_in_use: status.db_size_in_use,
            quota: quota(status, &self.metrics().await).unwrap_or(config.node.quota_bytes),
        }
    }

    /// The text of its `/metrics`; empty if they have a port of their own.
    pub(super) async fn metrics(&self) -> String {
        let page = http1::get(&self.host, &self.url, "/metrics", RESPONSE_MAX, TIMEOUT).await;
        String::from_utf8_lossy(&page.unwrap_or_default().1).into_owned()
    }

    async fn credentials(&self) -> Result<MetadataMap, Status> {
        let known = self.voters.credentials.borrow().clone();
        let (None, Some((name, password))) = (&known, &self.voters.login) else {
            return Ok(known.unwrap_or_default());
        };
        let mut auth = AuthClient::with_origin(self.grpc.clone(), self.origin.clone());
        let mut metadata = MetadataMap::new();
        let password = password.expose_secret().into();
        match in_time(auth.authenticate(pb::AuthenticateRequest { name: name.clone(), password }))
            .await
        {
            Ok(response) => {
                let token =
                    response.token.parse().map_err(|_| Status::internal("invalid token"))?;
                metadata.insert("token", token);
            }
            // Authentication is not enabled.
            Err(status) if status.code() == Code::FailedPrecondition => {}
            Err(status) => return Err(status),
        }
        self.voters.credentials.replace(Some(metadata.clone()));
        Ok(metadata)
    }

    /// Forgets a token that is missing or outdated. Some of etcd's services give these errors no code.
    fn on_refusal(&self, status: &Status) {
        if matches!(status.code(), Code::Unauthenticated | Code::InvalidArgument)
            || status.message().starts_with("auth: ")
        {
            self.voters.credentials.take();
        }
    }
}

async fn in_time<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    let response = timeout(TIMEOUT, call).await;
    Ok(response.map_err(|_| Status::deadline_exceeded("it does not answer"))??.into_inner())
}

pub(super) fn leads(status: &pb::StatusResponse) -> bool {
    status.leader == status.header.unwrap_or_default().member_id
}

/// The value of a metric without labels.
pub(super) fn metric(page: &str, name: &str) -> Option<u64> {
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    Some(value.parse::<f64>().ok()? as u64)
}

/// A member's quota, if it tells. Only the metrics of etcd 3.5 have it, and they may have a port of their own.
pub(super) fn quota(status: &pb::StatusResponse, metrics: &str) -> Option<i64> {
    let stated = Some(status.db_size_quota).filter(|it| *it != 0);
    metric(metrics, "etcd_server_quota_backend_bytes").map(u64::cast_signed).or(stated)
}
