//! Starts a gRPC proxy from its flags.

use super::cluster::Listing;
use super::kv::Kv;
use super::leasing::Leasing;
use super::metrics::Metrics;
use super::namespace::Namespace;
use super::upstream::{Bounds, Upstream};
use super::watch::WatchHub;
use super::window::Windows;
use super::{GrpcProxy, Proxy, ProxyService, REQUEST_MAX, cluster};
use crate::endpoints::unbound;
use hyper_util::rt::TokioTimer;
use keel_host::settings::endpoint::{TlsFlags, TlsSettings};
use keel_host::tls::{
    Acceptor, AllowedNames, CertificateSource, CertifiedPair, ClientRequirements, Endpoint,
    SelfSigned, ServerCredentials, ServerTls, Suites,
};
use keel_host::{Host, Logger, Stop};
use keel_machine::clock::Clock;
use keel_machine::connect::ClientHost;
use keel_machine::init_daemon::InitDaemon;
use keel_machine::listen_address::in_both_families;
use keel_machine::memory_limit::client_memory;
use keel_machine::net::{Net, TcpNet};
use keel_machine::usage::{Supervisor, supervise};
use keel_tools::exit::ExitError;
use keel_transport::acceptor::{PortServer, unread_counters};
use keel_transport::balancer::shares;
use keel_transport::budget::ClientBudget;
use keel_transport::connection::Transport;
use keel_transport::descriptors;
use keel_transport::gate::RequestClass;
use keel_transport::listener::ListenAddress;
use keel_transport::timing::{SlowThresholds, Timing};
use keel_wire::messages::urls::{socket_path, split_host_port, target};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_local;

/// The most listeners: one for clients, and one for metrics.
const LISTENERS: usize = 2;

impl GrpcProxy {
    /// Serves until it is dropped. The flags have passed [`check_with_files`](GrpcProxy::check_with_files).
    ///
    /// # Errors
    ///
    /// There is no endpoint, or an address cannot be listened on.
    pub(crate) async fn run(self, logger: Logger) -> Result<(), ExitError> {
        let server = self.server()?.inspect(|server| server.log_to(&logger));
        let authorities = Some(self.cacert.as_str()).filter(|path| !path.is_empty());
        let endpoints = self.named.find(authorities, &logger).await?;
        let urls: Vec<String> = endpoints.into_iter().map(|endpoint| endpoint.url).collect();
        let tls = self.secure()?;
        tls.log_to(&logger);
        self.check_endpoints(&urls, &tls)?;
        let bytes = client_memory(self.client_memory_bytes, REQUEST_MAX).map_err(ExitError::new)?;
        let budget = ClientBudget::new(bytes);
        budget.admission().limit_connections(assumed_connections());
        // A proxy has no store, so its whole heap counts, however the budget was set.
        supervise(Supervisor::new(&budget.admission(), LISTENERS, logger.clone()), true, &logger);
        let mut upstream = Upstream::new(&urls, tls, self.bounds())?;
        upstream.windows = Windows::within(budget.clone());
        let upstream = Rc::new(upstream);
        spawn_local(follow_memory_limit(self.client_memory_bytes, budget.clone()));
        let proxy = Rc::new(self.proxy(&upstream, budget, &logger, server.is_some())?);
        let address = resolved(&self.listen_addr).await?;
        let service = ProxyService { proxy: Rc::clone(&proxy), serves_grpc: true };
        self.listen(&address, server.clone(), service, &logger).await?;
        let address = || [("address", self.listen_addr.as_str().into())];
        logger.info("listening for gRPC proxy client requests", &address());
        if !self.metrics_addr.is_empty() {
            let target = target(&self.metrics_addr);
            let (secure, place) = target.unwrap_or((false, self.metrics_addr.as_str().into()));
            let address = resolved(&place).await?;
            let service = ProxyService { proxy: Rc::clone(&proxy), serves_grpc: false };
            self.listen(&address, server.filter(|_| secure), service, &logger).await?;
            logger.info("gRPC proxy server metrics URL serving", &[]);
        }
        if self.experimental_serializable_ordering {
            logger.info("waiting for linearized read from cluster to recover ordering", &[]);
            while let Err(status) = proxy.kv.recover_order().await {
                let fields = [("error", status.message().into())];
                logger.warn("ordering recovery failed, retrying in 1s", &fields);
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
        logger.info("started gRPC proxy", &address());
        InitDaemon::named(&logger).notify();
        if !self.resolver_prefix.is_empty() {
            let listing = Rc::clone(&proxy.listing);
            spawn_local(async move { listing.stay().await });
        }
        cluster::follow(&upstream, self.endpoints_auto_sync_interval, &logger).await;
        Ok(())
    }

    /// The refusals of a start that need no network. It makes no certificate.
    pub(crate) fn check_with_files(&self) -> Result<(), ExitError> {
        self.check()?;
        self.suites()?;
        let has_tls = match self.makes_certificate() {
            true => self.validity_years().map(|_| true)?,
            false => self.server()?.is_some(),
        };
        if let Some((true, place)) = target(&self.metrics_addr).filter(|_| !has_tls) {
            return Err(ExitError::new(format!(
                "cannot listen on TLS for {place}: KeyFile and CertFile are not presented"
            )));
        }
        let metrics = target(&self.metrics_addr)
            .map_or(self.metrics_addr.as_str().into(), |(_, place)| place);
        [self.listen_addr.as_str()].into_iter().chain(some(&metrics)).try_for_each(check_port)?;
        client_memory(self.client_memory_bytes, REQUEST_MAX).map_err(ExitError::new)?;
        some(&self.advertise_client_url).map(|url| self.to_itself(url, has_tls)).transpose()?;
        let urls = Vec::from_iter(self.named.known()?.into_iter().map(|endpoint| endpoint.url));
        self.check_endpoints(&urls, &self.secure()?)
    }

    fn remark(&self, logger: &Logger) {
        let moot = [
            (self.enable_pprof, "enable-pprof", "there is no Go runtime to profile"),
            (
                self.grpc_keepalive_min_time != Duration::from_secs(5),
                "grpc-keepalive-min-time",
                "clients may send pings at any rate",
            ),
        ];
        for (_, flag, why) in moot.into_iter().filter(|(is_set, ..)| *is_set) {
            let fields = [("flag", flag.into()), ("reason", why.into())];
            logger.warn("a flag has no effect here", &fields);
        }
        for cert in [&self.cert_file, &self.cert] {
            if let Some(advice) = keel_host::tls::key_advice(cert.as_ref()) {
                logger.warn(advice, &[("cert-file", cert.as_str().into())]);
            }
        }
        for suite in self.suites().map(|suites| suites.left_out).unwrap_or_default() {
            let fields = [("cipher-suite", suite.into())];
            logger.warn("ignoring an insecure cipher suite", &fields);
        }
    }

    /// TLS for connections to the cluster.
    fn secure(&self) -> Result<TlsSettings, ExitError> {
        let flags = TlsFlags {
            cert: some(&self.cert),
            key: some(&self.key),
            cacert: some(&self.cacert),
            plain: true,
            blind: self.insecure_skip_tls_verify,
            domain: None,
        };
        if let Some(cert) = flags.cert {
            let name = keel_host::tls::common_name(cert.as_ref())?;
            if let Some(name) = name {
                // The cluster would take all clients for that user.
                return Err(ExitError::new(format!(
                    "cert has non empty Common Name ({name}): {cert}"
                )));
            }
        }
        Ok(TlsSettings::of(flags)?)
    }

    /// Refuses an endpoint that is invalid, or in plaintext beside the files for TLS.
    fn check_endpoints(&self, urls: &[String], tls: &TlsSettings) -> Result<(), ExitError> {
        let has_files = !self.cert.is_empty() || !self.cacert.is_empty();
        for url in urls {
            if tls.address(url)?.tls.is_none() && has_files {
                return Err(ExitError::new(format!(
                    "the endpoint {url} has no TLS, so --cacert and --cert cannot protect it: \
                     use https://, or leave them out"
                )));
            }
        }
        Ok(())
    }

    fn bounds(&self) -> Bounds {
        let size = |bytes| usize::try_from(bytes).ok().filter(|bytes| *bytes > 0);
        let probe = Some(self.dial_keepalive_time).filter(|every| !every.is_zero());
        Bounds {
            send: size(self.max_send_bytes).unwrap_or(2 * 1024 * 1024),
            receive: size(self.max_recv_bytes).unwrap_or(i32::MAX as usize),
            probe,
            patience: self.dial_keepalive_timeout,
            idle: self.permit_without_stream,
        }
    }

    /// The TLS versions and cipher suites for clients.
    fn suites(&self) -> Result<Suites, String> {
        Suites::of(&self.listen_cipher_suites, &self.tls_min_version, &self.tls_max_version)
    }

    /// TLS for client connections; `None` for plaintext.
    fn server(&self) -> Result<Option<Arc<dyn ServerCredentials>>, ExitError> {
        let suites = self.suites()?;
        let (cert, key, authorities) =
            (some(&self.cert_file), some(&self.key_file), some(&self.trusted_ca_file));
        let pair = match (cert, key) {
            (Some(cert), Some(key)) => CertifiedPair { cert: cert.into(), key: key.into() },
            _ if self.makes_certificate() => self.own_pair()?,
            (None, None) if authorities.is_none() => return Ok(None),
            (cert, key) => {
                let (cert, key) = (cert.unwrap_or_default(), key.unwrap_or_default());
                return Err(ExitError::new(format!(
                    "KeyFile and CertFile must both be present[key: {key}, cert: {cert}]"
                )));
            }
        };
        let demands = authorities.map(|authorities| ClientRequirements {
            authorities: CertificateSource::File(authorities.into()),
            revoked: some(&self.client_crl_file).map(PathBuf::from),
            allowed: AllowedNames::Everybody,
            from_its_host: false,
            names_users: false,
        });
        let server = ServerTls::new(pair, suites, demands);
        server.config(None)?;
        Ok(Some(Arc::new(server)))
    }

    fn makes_certificate(&self) -> bool {
        let files = [&self.cert_file, &self.key_file, &self.trusted_ca_file];
        self.auto_tls && files.iter().all(|file| file.is_empty())
    }

    fn validity_years(&self) -> Result<u32, ExitError> {
        match self.self_signed_cert_validity {
            0 => {
                Err(ExitError::new("selfSignedCertValidity is invalid,it should be greater than 0"))
            }
            years => Ok(u32::try_from(years).unwrap_or(u32::MAX)),
        }
    }

    fn own_pair(&self) -> Result<CertifiedPair, ExitError> {
        let years = self.validity_years()?;
        let (dir, host) = (
            Path::new(&self.data_dir).join("fixtures/proxy"),
            split_host_port(&self.listen_addr).0,
        );
        let own = SelfSigned::in_dir(&dir, &[host.to_owned()], years)?;
        Ok(own.pair)
    }

    fn proxy(
        &self,
        upstream: &Rc<Upstream>,
        budget: ClientBudget,
        logger: &Logger,
        secure: bool,
    ) -> Result<Proxy, ExitError> {
        self.remark(logger);
        let (metrics, namespace) = (Metrics::new(), Namespace::new(&self.namespace));
        let upstream = Rc::clone(upstream);
        let ordered = self.experimental_serializable_ordering;
        let leasing = some(&self.experimental_leasing_prefix).map(|prefix| {
            let leasing = Rc::new(Leasing::new(Rc::clone(&upstream), namespace.clone(), prefix));
            let (running, logger) = (Rc::clone(&leasing), logger.clone());
            spawn_local(async move { running.run(&logger).await });
            leasing
        });
        let kv =
            Kv::new(Rc::clone(&upstream), namespace.clone(), metrics.clone(), ordered, leasing);
        let kv = Rc::new(kv);
        let hub = WatchHub::new(Rc::clone(&upstream), namespace.clone(), metrics.clone());
        let listing = Listing {
            kv: Rc::clone(&kv),
            upstream: Rc::clone(&upstream),
            logger: logger.clone(),
            address: self.advertise_client_url.clone(),
            prefix: self.resolver_prefix.clone(),
            ttl: self.resolver_ttl,
        };
        let slow = SlowThresholds { unary: Duration::MAX, apply: Duration::MAX };
        let clock = Clock::machine();
        let (timing, _) = Timing::new(move || clock.now(), slow);
        let itself = match self.advertise_client_url.as_str() {
            "" => None,
            url => Some(self.to_itself(url, secure)?),
        };
        let (hub, listing) = (Rc::new(hub), Rc::new(listing));
        Ok(Proxy { upstream, kv, hub, listing, namespace, metrics, timing, budget, itself })
    }

    /// A connection to this proxy at its client URL. The certificate there is its own, so it is not
    /// verified.
    fn to_itself(&self, url: &str, secure: bool) -> Result<Upstream, ExitError> {
        let flags = TlsFlags {
            cert: some(&self.cert_file),
            key: some(&self.key_file),
            cacert: None,
            plain: !secure,
            blind: secure,
            domain: None,
        };
        let secure = TlsSettings::of(flags)?;
        Upstream::new(&[url.to_owned()], secure, self.bounds())
    }

    async fn listen(
        &self,
        address: &ListenAddress,
        server: Option<Arc<dyn ServerCredentials>>,
        service: ProxyService,
        logger: &Logger,
    ) -> Result<(), ExitError> {
        let streams = u32::try_from(self.max_concurrent_streams).unwrap_or(u32::MAX);
        let pings = (self.grpc_keepalive_interval, self.grpc_keepalive_timeout);
        let share = shares(1, 1, assumed_connections()).swap_remove(0).swap_remove(0);
        let admission = service.proxy.budget.admission();
        let server = PortServer {
            host: ClientHost::new(None),
            spawn: ClientHost::spawn_boxed,
            interrupts_loops: true,
            transport: Transport::new(streams, pings, server.is_some(), TokioTimer::new(), true),
            classify: RequestClass::by_content_type,
            tls: server.map(|server| Acceptor::new(server, Endpoint::Client)),
            connections: share.connections,
            admission: if service.serves_grpc { admission } else { admission.for_probes() },
            traffic: unread_counters()?,
            logger: logger.clone(),
            stop: Stop::new(),
        };
        let unbound = |error| unbound(address, &error);
        TcpNet::probe(address).map_err(unbound)?;
        let listener = TcpNet.listen_on(address).await.map_err(unbound)?;
        spawn_local(server.serve(Some((listener, Vec::new())), share, move |_, _| service.clone()));
        Ok(())
    }
}

fn assumed_connections() -> usize {
    descriptors::assumed_connections(descriptors::limit(), 1, LISTENERS)
}

/// Keeps the budget in step with the limit of a container that is resized.
async fn follow_memory_limit(flag: usize, budget: ClientBudget) {
    let clock = Clock::machine();
    while let Ok(bytes) = client_memory(flag, REQUEST_MAX) {
        budget.resize(bytes);
        budget.tick(clock.now());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The address to listen on at a place.
async fn resolved(place: &str) -> Result<ListenAddress, ExitError> {
    if let Some(path) = socket_path(place) {
        return Ok(ListenAddress::Unix(path.to_path_buf()));
    }
    let found = keel_host::net::resolve_listener(place).await;
    found.map(|addr| in_both_families(addr).into()).map_err(|error| unbound(place, &error))
}

/// What [`resolved`] refuses without a lookup.
fn check_port(place: &str) -> Result<(), ExitError> {
    if socket_path(place).is_none() {
        keel_host::net::split_place(place).map_err(|error| unbound(place, &error))?;
    }
    Ok(())
}

/// The value of a flag; `None` if it is empty.
fn some(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}
