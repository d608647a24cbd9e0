//! The hosts of one run, and the clients that remember which writes were acknowledged.

use super::host::{Host, Peer, Program};
use super::script::{HostName, Script};
use keel_testing::calls::{call, put_request, range_request};
use keel_testing::files::temp_dir;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use tempfile::TempDir;

const NOT_FOR_LEARNERS: &str = "rpc not supported for learner";

pub(super) struct Site {
    hosts: BTreeMap<HostName, Host>,
    /// The hosts that have acknowledged the last write that was sent to them, with their member ids.
    serving: BTreeMap<HostName, u64>,
    /// The keys that the cluster must have.
    pub(super) acknowledged: BTreeSet<String>,
    writes: usize,
    dir: TempDir,
}

impl Site {
    /// Hosts that do not run yet, and have the flags of the first cluster.
    pub(super) fn new(script: &Script, program: impl Fn(HostName) -> Program) -> Site {
        let dir = temp_dir();
        let host = |name: char| (name, Host::new(&name.to_string(), program(name), dir.path()));
        let hosts = script.hosts().into_iter().map(host).collect();
        let (serving, acknowledged) = Default::default();
        let mut site = Site { hosts, serving, acknowledged, writes: 0, dir };
        let first = site.peers(&script.first);
        site.hosts.values_mut().for_each(|host| host.peers.clone_from(&first));
        site
    }

    pub(super) fn host(&mut self, name: HostName) -> &mut Host {
        self.hosts.get_mut(&name).expect("the script names the host")
    }

    pub(super) fn url(&self, name: HostName) -> String {
        self.hosts[&name].launch.peer_url()
    }

    pub(super) fn peers(&self, names: &[HostName]) -> Vec<Peer> {
        names.iter().map(|name| self.hosts[name].as_peer()).collect()
    }

    /// The hosts at the members' peer URLs.
    pub(super) fn hosts_of(&self, members: &[pb::Member]) -> BTreeSet<HostName> {
        let is_listed = |url| members.iter().any(|member| member.peer_ur_ls.contains(&url));
        self.hosts.keys().copied().filter(|name| is_listed(self.url(*name))).collect()
    }

    pub(super) fn running(&mut self) -> Vec<HostName> {
        self.hosts.iter_mut().filter_map(|(name, host)| host.runs().then_some(*name)).collect()
    }

    pub(super) fn snapshot_file(&self) -> PathBuf {
        self.dir.path().join("snapshot.db")
    }

    /// Writes a new key at a host. A learner's refusal is as good as an acknowledgement.
    pub(super) async fn write_at(&mut self, name: HostName) -> Result<(), String> {
        self.writes += 1;
        let key = format!("/{}-at-{name}", self.writes);
        self.serving.remove(&name);
        match call(&self.hosts[&name].launch.client, &put_request(&key, "")).await {
            Ok(response) => {
                self.serving.insert(name, response.header.unwrap_or_default().member_id);
                self.acknowledged.insert(key);
                Ok(())
            }
            Err(error) if error.message().contains(NOT_FOR_LEARNERS) => Ok(()),
            Err(error) => Err(format!("{name} takes no write: {}", error.message())),
        }
    }

    /// Writes at each host that runs, and returns those that serve. `a` is the last, so it has all writes when the others
    /// die.
    pub(super) async fn write_everywhere(&mut self) -> BTreeSet<HostName> {
        self.serving.clear();
        let mut serving = BTreeSet::new();
        for name in self.running().into_iter().rev() {
            serving.extend(self.write_at(name).await.ok().map(|()| name));
        }
        serving
    }

    /// The keys that a host has.
    pub(super) async fn keys_at(&self, name: HostName) -> Result<BTreeSet<String>, String> {
        let all = pb::RangeRequest { serializable: true, ..range_request("/", "0") };
        let found = call(&self.hosts[&name].launch.client, &all).await;
        let found = found.map_err(|error| format!("{name} cannot be read: {}", error.message()))?;
        Ok(found.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned()).collect())
    }

    /// The members, and the address of the host that lists them. An operator prefers a host that serves.
    pub(super) async fn members(&mut self) -> Result<(String, Vec<pb::Member>), String> {
        let mut hosts = self.running();
        hosts.sort_by_key(|name| !self.serving.contains_key(name));
        for name in hosts {
            let addr = &self.hosts[&name].launch.client;
            if let Ok(list) = call(addr, &pb::MemberListRequest::default()).await {
                return Ok((addr.clone(), list.members));
            }
        }
        Err("no host lists the members".into())
    }

    /// The hosts of the members that have an alarm.
    pub(super) async fn alarmed(&mut self) -> Result<BTreeSet<HostName>, String> {
        let (addr, mut members) = self.members().await?;
        let listed = call(&addr, &pb::AlarmRequest::default()).await;
        let alarms = listed.map_err(|error| error.message().to_owned())?.alarms;
        members.retain(|member| alarms.iter().any(|alarm| alarm.member_id == member.id));
        Ok(self.hosts_of(&members))
    }

    /// How many more voters may fail.
    pub(super) async fn failure_tolerance(&mut self) -> Result<usize, String> {
        let (_, members) = self.members().await?;
        let voters = || members.iter().filter(|member| !member.is_learner);
        let serving = voters().filter(|it| self.serving.values().any(|id| *id == it.id)).count();
        serving.checked_sub(voters().count() / 2 + 1).ok_or("no quorum serves".into())
    }

    pub(super) fn describe(&mut self) -> String {
        self.hosts.values_mut().map(Host::describe).collect()
    }
}
