//! etcd's HTTP pages.

use super::shadow::Shadow;
use super::{Access, ServiceContext, VERSION, debug_vars, page_response, paths};
use crate::telemetry::autopilot::AutopilotStatus;
use crate::telemetry::health;
use crate::telemetry::metrics::{CONTENT_TYPE, RequestKind};
use http::{Method, Request, Response, StatusCode};
use keel_core::command::{AlarmKind, Keys, Range};
use keel_core::{HealthCause, NodeId};
use keel_wire::messages::autopilot::STATUS_PATH;
use keel_wire::messages::shadow::REPORT_PATH;
use percent_encoding::percent_decode_str;
use tonic::body::Body;

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
/// The content type that expvar sets.
const JSON_UTF8: &str = "application/json; charset=utf-8";

/// The checks of `/livez` and `/readyz`.
const LIVE: [&str; 1] = ["serializable_read"];
const READY: [&str; 4] =
    ["data_corruption", "serializable_read", "linearizable_read", "non_learner"];
/// A further check of `/readyz`, which etcd lacks. It runs if the query names it.
const QUORUM: &str = "quorum";

/// The page at a path.
enum HttpPage {
    Metrics,
    Vars,
    Health,
    Version,
    Autopilot(AutopilotStatus),
    /// All checks of a kind, except for those that the query excludes.
    Checks(&'static str, &'static [&'static str]),
    /// One check of a kind.
    Check(&'static str, &'static str),
}

impl HttpPage {
    fn at(path: &str, autopilot: Option<&AutopilotStatus>) -> Option<HttpPage> {
        Some(match path {
            "/metrics" => HttpPage::Metrics,
            debug_vars::PATH => HttpPage::Vars,
            "/health" => HttpPage::Health,
            "/version" => HttpPage::Version,
            STATUS_PATH => HttpPage::Autopilot(autopilot?.clone()),
            "/livez" => HttpPage::Checks("livez", &LIVE),
            "/readyz" => HttpPage::Checks("readyz", &READY),
            _ => {
                let (kind, name) = path.strip_prefix('/')?.split_once('/')?;
                let (kind, all) = match kind {
                    "livez" => ("livez", &LIVE[..]),
                    "readyz" => ("readyz", &READY[..]),
                    _ => return None,
                };
                HttpPage::Check(kind, all.iter().find(|one| **one == name)?)
            }
        })
    }
}

/// A response of plain text, which browsers must not interpret as anything else.
pub(super) fn text(status: StatusCode, body: impl Into<String>) -> Response<Body> {
    let mut response = page_response(status, TEXT, body);
    let nosniff = http::HeaderValue::from_static("nosniff");
    response.headers_mut().insert(http::header::X_CONTENT_TYPE_OPTIONS, nosniff);
    response
}

/// The response of `/health`, with the reason if the member is not healthy.
fn health_response(reason: Option<&str>) -> Response<Body> {
    match reason {
        None => page_response(StatusCode::OK, TEXT, "{\"health\":\"true\",\"reason\":\"\"}"),
        Some(reason) => {
            let body = format!("{{\"health\":\"false\",\"reason\":\"{reason}\"}}\n");
            text(StatusCode::SERVICE_UNAVAILABLE, body)
        }
    }
}

/// The response of `/livez` and `/readyz`, from the names and results of their checks.
fn checks_response(results: &[(&str, Result<(), String>)], query: &Query) -> Response<Body> {
    let line = |(name, result): &(&str, Result<(), String>)| match result {
        Ok(()) => format!("[+]{name} ok\n"),
        Err(error) => format!("[-]{name} failed: {error}\n"),
    };
    let lines: String = results.iter().map(line).collect();
    if results.iter().any(|(_, result)| result.is_err()) {
        return text(StatusCode::SERVICE_UNAVAILABLE, lines);
    }
    let verbose = if query.names("verbose") { lines } else { String::new() };
    text(StatusCode::OK, verbose + "ok\n")
}

/// The pages of a member that does not serve yet: it is alive, and not ready.
pub(crate) struct StartupPages<'a> {
    /// Who may ask, on a port that checks it.
    pub(crate) access: Option<&'a Access>,
    pub(crate) autopilot: Option<&'a AutopilotStatus>,
    /// Makes the text of `/metrics`.
    pub(crate) metrics: &'a dyn Fn() -> String,
}

impl StartupPages<'_> {
    /// Answers a request for a health page or metrics; `None` for any other.
    pub(crate) fn answer<B>(&self, request: &Request<B>) -> Option<Response<Body>> {
        let page = HttpPage::at(request.uri().path(), self.autopilot)?;
        if let Some(refusal) = self.access.and_then(|access| access.reject_unknown_host(request)) {
            return Some(refusal);
        }
        let query = Query::of(request.uri().query().unwrap_or(""));
        let check = |kind, name| match kind {
            "livez" => (name, Ok(())),
            _ => (name, Err(String::from("the member is starting"))),
        };
        let mut response = match page {
            HttpPage::Vars | HttpPage::Version => return None,
            _ if request.method() == Method::OPTIONS => Response::new(Body::empty()),
            HttpPage::Metrics => page_response(StatusCode::OK, CONTENT_TYPE, (self.metrics)()),
            _ if request.method() != Method::GET => only_get(),
            HttpPage::Autopilot(status) => page_response(StatusCode::OK, JSON, status.json()),
            // The liveness probe of installers that are older than `/livez`.
            HttpPage::Health if query.is_serializable() => health_response(None),
            HttpPage::Health => health_response(Some("STARTING")),
            HttpPage::Check(kind, name) => checks_response(&[check(kind, name)], &query),
            HttpPage::Checks(kind, names) => {
                let names = names.iter().filter(|name| !query.excludes(name));
                checks_response(&names.map(|name| check(kind, name)).collect::<Vec<_>>(), &query)
            }
        };
        if let Some(access) = self.access {
            access.set_cors_headers(request.headers(), response.headers_mut());
        }
        Some(response)
    }
}

/// Refuses a request's method.
fn only_get() -> Response<Body> {
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    response.headers_mut().insert(http::header::ALLOW, http::HeaderValue::from_static("GET"));
    response
}

impl ServiceContext {
    /// Answers a request that is not gRPC, if access is allowed.
    pub(super) async fn page<B>(&self, request: &Request<B>) -> Response<Body> {
        let access = &self.info.access;
        if let Some(refusal) = access.reject_unknown_host(request) {
            return refusal;
        }
        let mut response = match (request.method(), self.shadow()) {
            // A browser's CORS preflight.
            (&Method::OPTIONS, _) => Response::new(Body::empty()),
            (&Method::GET, Some(shadow)) if request.uri().path() == REPORT_PATH => {
                page_response(StatusCode::OK, JSON, shadow.json(self.handle.is_auth_enabled()))
            }
            _ => self.page_without_access_check(request).await,
        };
        access.set_cors_headers(request.headers(), response.headers_mut());
        response
    }

    /// Answers a request without any access check.
    pub(super) async fn page_without_access_check<B>(
        &self,
        request: &Request<B>,
    ) -> Response<Body> {
        if let Some(redirect) = paths::redirect(request) {
            return redirect;
        }
        let Some(page) =
            HttpPage::at(&paths::decoded(request.uri().path()), self.autopilot.as_ref())
        else {
            return text(StatusCode::NOT_FOUND, "404 page not found\n");
        };
        if request.method() != Method::GET && !matches!(page, HttpPage::Metrics) {
            return only_get();
        }
        let query = Query::of(request.uri().query().unwrap_or(""));
        match page {
            HttpPage::Metrics => page_response(StatusCode::OK, CONTENT_TYPE, self.exposition()),
            HttpPage::Vars => {
                page_response(StatusCode::OK, JSON_UTF8, debug_vars::page(&self.handle.status()))
            }
            HttpPage::Health => self.health(&query).await,
            HttpPage::Version => self.version_page(VERSION),
            HttpPage::Autopilot(status) => page_response(StatusCode::OK, JSON, status.json()),
            HttpPage::Check(kind, name) => self.checks(kind, &[name], &query).await,
            HttpPage::Checks(kind, names) => {
                let names = names.iter().copied().filter(|name| !query.excludes(name));
                let quorum = (kind == "readyz" && query.names(QUORUM)).then_some(QUORUM);
                self.checks(kind, &names.chain(quorum).collect::<Vec<_>>(), &query).await
            }
        }
    }

    /// The versions of the server, the cluster and the storage.
    pub(crate) fn version_page(&self, server: &str) -> Response<Body> {
        let view = self.handle.latest();
        let decided = &view.cluster.version;
        let cluster = if decided.is_empty() { "not_decided" } else { decided };
        let storage =
            if decided.is_empty() { "unknown" } else { self.handle.storage_version(&view) };
        let body = format!(
            "{{\"etcdserver\":\"{server}\",\"etcdcluster\":\"{cluster}\",\"storage\":\"{storage}\"}}"
        );
        page_response(StatusCode::OK, JSON, body)
    }

    /// `/health`: checks for alarms, then for a leader, then the member's health, then a read.
    async fn health(&self, query: &Query) -> Response<Body> {
        let reason = self.unhealthy(query).await;
        self.metrics.health(reason.is_none());
        health_response(reason.as_deref())
    }

    async fn unhealthy(&self, query: &Query) -> Option<String> {
        for (_, kind) in self.handle.latest().alarms.iter() {
            let name = match kind {
                AlarmKind::NoSpace => "NOSPACE",
                AlarmKind::Corrupt => "CORRUPT",
            };
            if !query.excludes(name) {
                return Some(format!("ALARM {name}"));
            }
        }
        let serializable = query.is_serializable();
        if !serializable && self.shadow().is_some() {
            return Some(String::from("SHADOW"));
        }
        if !serializable && self.handle.status().leader == NodeId::NONE && !self.handle.is_damaged()
        {
            return Some(String::from("RAFT NO LEADER"));
        }
        if !serializable && let Some(cause) = health::failure(self.handle.health()) {
            return Some(format!("MEMBER UNHEALTHY:{cause}"));
        }
        let read = self.read_check(serializable).await;
        read.err().map(|error| format!("RANGE ERROR:{error}"))
    }

    /// Reads a key, as etcd's checks do.
    async fn read_check(&self, serializable: bool) -> Result<(), String> {
        let timing = &self.info.timing;
        let begun = timing.now();
        let view = if serializable { Ok(self.handle.latest()) } else { self.handle.read().await };
        let range = Range {
            limit: 1,
            keys_only: true,
            ..Range::of(Keys::One(bytes::Bytes::from_static(b"health")))
        };
        let read = view.and_then(|view| {
            let begun = timing.now();
            let read = view.kv.range(&range);
            self.metrics.range(read.is_ok(), timing.since(begun));
            read
        });
        self.metrics.request(RequestKind::Range, read.is_ok(), timing.since(begun));
        read.map(|_| ())
            .map_err(|refusal| keel_wire::messages::refusal::status(refusal).message().to_owned())
    }

    /// Runs checks of a kind.
    async fn checks(&self, kind: &str, names: &[&str], query: &Query) -> Response<Body> {
        let mut results = Vec::new();
        for name in names {
            let result = self.check(name).await;
            self.metrics.checked(kind, name, result.is_ok());
            results.push((*name, result));
        }
        checks_response(&results, query)
    }

    async fn check(&self, name: &str) -> Result<(), String> {
        match name {
            "data_corruption" => {
                let corrupt = |(_, kind): &(NodeId, AlarmKind)| *kind == AlarmKind::Corrupt;
                if self.handle.latest().alarms.iter().any(corrupt) {
                    return Err(String::from("alarm activated: CORRUPT"));
                }
                if self.handle.is_damaged() {
                    return Err(HealthCause::DataDamaged.to_string());
                }
                Ok(())
            }
            "serializable_read" => self.read_check(true).await,
            // A probe that began just before the diagnosis must not keep the member in its balancer.
            "linearizable_read" => tokio::select! {
                biased;
                why = self.unavailability() => Err(why.message().to_owned()),
                checked = self.read_check(false) => checked,
            },
            "non_learner" => {
                let (view, id) = (self.handle.latest(), self.handle.status().id);
                if view.cluster.members.get(&id).is_some_and(|member| member.learner) {
                    return Err(String::from("not supported for learner"));
                }
                Ok(())
            }
            QUORUM => self.quorum_check(),
            other => unreachable!("{other} is not among the checks"),
        }
    }

    /// Fails for a member that a disruption budget must not count. Without a healthy quorum it passes:
    /// if all disks are full, clients still have to reach a member in order to delete keys.
    fn quorum_check(&self) -> Result<(), String> {
        let page = self.autopilot.as_ref().map(AutopilotStatus::page);
        let has_quorum = page.is_none_or(|page| page.failure_tolerance.is_some());
        match health::own_failure(self.handle.health()) {
            Some(cause) if has_quorum => Err(cause.to_string()),
            _ => Ok(()),
        }
    }

    /// The text of `/metrics`.
    pub(crate) fn exposition(&self) -> String {
        let (view, status) = (self.handle.latest(), self.handle.status());
        self.metrics.show_admission(&self.admission);
        let autopilot =
            self.autopilot.as_ref().map(AutopilotStatus::exposition).unwrap_or_default();
        self.metrics.exposition(&view, &status, self.info.quota_bytes)
            + &health::exposition(self.handle.health())
            + &autopilot
            + &self.shadow().map(Shadow::exposition).unwrap_or_default()
    }
}

/// A page's query.
struct Query(Vec<(String, String)>);

impl Query {
    /// Parses a query as Go does, which ignores pairs with a semicolon.
    fn of(text: &str) -> Query {
        let word = |word: &str| {
            percent_decode_str(&word.replace('+', " ")).decode_utf8_lossy().into_owned()
        };
        let pairs = text.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';'));
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        Query(pairs.map(|(name, value)| (word(name), word(value))).collect())
    }

    fn names(&self, name: &str) -> bool {
        self.0.iter().any(|(one, _)| one == name)
    }

    fn is_serializable(&self) -> bool {
        let first = self.0.iter().find(|(name, _)| name == "serializable");
        first.is_some_and(|(_, value)| value == "true")
    }

    fn excludes(&self, what: &str) -> bool {
        self.0.iter().any(|(name, value)| name == "exclude" && value == what)
    }
}
