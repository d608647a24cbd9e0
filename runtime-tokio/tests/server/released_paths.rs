//! Paths that programs have used with released versions. This file compiles as long as they all exist.

#![allow(unused_imports, deprecated, reason = "only the paths matter")]

const _: () = {
    use keel_proto::{
        Calls, DriverCall, Handle, HubCall, HubHandle, HubRunner, MemberInfo, Metrics,
        PendingRequests, PublishedState, Services, Timing, api, bootstrap, files, http2, identity,
        messages, node, peer, runtime, server, telemetry,
    };
};
const _: () = {
    use keel_proto::api::{Access, CLUSTER_VERSION, MemberInfo, RequestBody, VERSION};
};
const _: () = {
    use keel_proto::files::{FileError, MemorySpill, Spill, bbolt, disk, import, restore, wal};
};
const _: () = {
    use keel_proto::files::bbolt::{
        Backend, Bucket, ConfState, Contents, Damage, Db, Export, Items, PAGE, SummaryBuilder,
        Survey, Trailer, at_version, copy, export, strip,
    };
};
const _: () = {
    use keel_proto::files::disk::{
        CommitMethod, Completion, Disk, DiskFailure, LogFiles, LogLane, MakeLane, PolledDisk,
        damaged,
    };
};
const _: () = {
    use keel_proto::files::import::{Imported, import, newer_database};
};
const _: () = {
    use keel_proto::files::restore::{raised, restore_database, snapshot};
};
const _: () = {
    use keel_proto::files::wal::{
        Snapshot, Wal, WalDamage, WalRecord, WalWriter, name, parse_name, snap_file,
    };
};
const _: () = {
    use keel_proto::http2::{ErrorCode, Event, Http2Connection, STREAM_WINDOW};
};
const _: () = {
    use keel_proto::identity::{Authentication, TokenKind, jwt, passwords};
};
const _: () = {
    use keel_proto::identity::jwt::Keys;
};
const _: () = {
    use keel_proto::identity::passwords::{Job, PasswordThreads, Passwords};
};
const _: () = {
    use keel_proto::messages::{API_VERSION, VERSION, members, refusal, urls};
};
const _: () = {
    use keel_proto::messages::convert::{auth, change, decode_entry, keys, propose, request};
};
const _: () = {
    use keel_proto::messages::initial_cluster::{InitialCluster, member_id};
};
const _: () = {
    use keel_proto::messages::raft::{bytes, decode, entry};
};
const _: () = {
    use keel_proto::messages::refusal::{BadRequest, status};
};
const _: () = {
    use keel_proto::messages::txn::TXN_LEVELS_MAX;
};
const _: () = {
    use keel_proto::messages::urls::{authority, origin, socket_path, split_host_port, target};
};
const _: () = {
    use keel_proto::node::{LeaderCall, LeaderClient};
};
const _: () = {
    use keel_proto::peer::{
        Channel, DatabasePart, PeerInput, PeerServer, StreamReader, corruption,
    };
};
const _: () = {
    use keel_proto::peer::headers::PeerIdentity;
};
const _: () = {
    use keel_proto::peer::snapshot::{SnapshotAnnouncement, restored};
};
const _: () = {
    use keel_proto::runtime::{
        BoxedTask, Failure, Fields, Host, LogSink, Logger, REPAIR_ADVICE, Spawner, Stop, TaskGuard,
        Time, TimedOut, UNAVAILABLE, WriteLine, advertised_as_listed, format_timestamp,
        go_duration, http1, logger, signals, timestamp, tls, yield_now, yield_to_sockets,
    };
};
const _: () = {
    use keel_proto::runtime::logger::{Level, LogFormat, go_duration};
};
const _: () = {
    use keel_proto::runtime::tls::{
        Acceptor, Admission, ClientCredentials, CommonName, Connector, Credentials, Endpoint,
        ServerCredentials, Stream, UnauthorizedClient, go_error_text,
    };
};
const _: () = {
    use keel_proto::server::{
        Answer, BoxedService, Config, DeadlineTimer, Failure, Fields, Host, HttpServer,
        InitialState, InputRecorder, Listener, LogSink, Logger, Notes, OpenRecorder, REPAIR_ADVICE,
        Ready, RecordedNode, RunningServer, ServerParts, ServerRuntime, Shard, ShardResults,
        Socket, SocketFile, Spawner, StatePublisher, Stop, TaskGuard, Time, TimedOut, Traffic,
        UNAVAILABLE, WriteLine, archive, config, disk, format_timestamp, go_duration,
        lifecycle_log, links, load_initial_state, peers, recover, registry, serve_alone, signals,
        start, yield_now,
    };
};
const _: () = {
    use keel_proto::server::archive::{ArchiveParts, ArchiveWriter};
};
const _: () = {
    use keel_proto::server::config::{
        AuditConfig, AuditLevel, CommitMethod, CompactionPace, Config, CorruptionChecks, DRAIN,
        FeatureGate, InitialMembership, LISTEN_PEER, Level, Limits, Listen, ListenAddress,
        LogConfig, LogFormat, LogOutput, QUOTA_DEFAULT, RecorderConfig, Rotation,
        SET_MEMBER_LOCAL_ADDR, SOCKET_CLIENT, StartupLine, check_intervals,
    };
};
const _: () = {
    use keel_proto::server::disk::{
        Completion, Disk, DiskFailure, LogFiles, LogLane, MakeLane, PolledDisk, after_a_failure,
    };
};
const _: () = {
    use keel_proto::server::registry::Registry;
};
const _: () = {
    use keel_proto::telemetry::audit::{AuditLog, AuditWriter, ClientInfo};
};
const _: () = {
    use keel_proto::telemetry::metrics::Process;
};
const _: () = {
    use keel_proto::telemetry::spans::{RATE_MAX, Spans, Tracing};
};
const _: () = {
    use keel_proto::telemetry::timing::{SlowThresholds, Timing};
};
const _: () = {
    use keel_proto::telemetry::top::CallCounts;
};
const _: () = {
    use keel_runtime_tokio::{
        ClientHost, CommitMethod, Config, CorruptionChecks, DataDir, EtcdDir, Failure, InitDaemon,
        InitialMembership, LOCK_FILE, Level, Limits, Listen, LogConfig, LogFormat, LogOutput,
        Logger, Recorder, Rotation, Running, ServerSetup, TokioHost, World, archive, aside,
        ask_ready, attend, clock, connect, disk, embed, in_both_families, listen_address, meet,
        net, object_storage, offline, portable, run, start, start_audit_log, use_all_descriptors,
    };
};
const _: () = {
    use keel_runtime_tokio::archive::{ArchiveStore, ObjectArchive};
};
const _: () = {
    use keel_runtime_tokio::clock::{Clock, ClockSpeed};
};
const _: () = {
    use keel_runtime_tokio::disk::{Completion, Disk, DiskFailure, MapDisk};
};
const _: () = {
    use keel_runtime_tokio::embed::{Config, Server, log_to};
};
const _: () = {
    use keel_runtime_tokio::net::{Connected, Listener, Net, TcpNet};
};
const _: () = {
    use keel_runtime_tokio::object_storage::{StorageUrl, StoredObject};
};
const _: () = {
    use keel_runtime_tokio::offline::{
        NewDataDir, StoppedDataDir, advertised_as_listed, lock, map, map_open, spill,
    };
};
const _: () = {
    use keel_runtime_tokio::portable::{create_private_dir, private_file, sync_dir};
};
