//! The flags of a server's start: the plan's, or other ones than its peers and its last start have.

use super::context::RunContext;
use super::machine::Machine;
use crate::language::Knobs;
use crate::machine::member::{self, CLUSTER, id, name, url};
use crate::machine::random::Random;
use keel_core::members::{Cluster, Member};
use keel_core::storage::planner::FileOptions;
use keel_host::Failure;
use keel_server::Config;
use keel_server::config::{CorruptionChecks, DRAIN, InitialMembership, Listen, RollbackSetting};
use keel_server::identity::Authentication;
use keel_server::identity::passwords::{COSTS, Passwords};
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

/// The initial cluster.
pub(super) fn first_cluster(knobs: &Knobs) -> Cluster {
    let members = usize::try_from(knobs.members).expect("clusters are small");
    let listed = |at: usize| {
        (id(at), Member { name: name(at), peer_urls: vec![url(at, 2380)], ..Member::default() })
    };
    Cluster { id: CLUSTER, members: (0..members).map(listed).collect(), ..Cluster::default() }
}

impl Machine {
    /// The server's configuration, as an operator would set it with etcd's flags.
    pub(super) fn config(&self, context: &RunContext) -> Config {
        let knobs = &context.knobs;
        let stream = format!("server flags {} {}", self.at, self.boots.get());
        let mut random = Random::stream(knobs.seed, &stream);
        let (way_back, autopilot) = (self.rollback(knobs), self.autopilot.borrow().clone());
        let usual = Config { way_back, autopilot, ..self.usual_config(context) };
        if random.happens(knobs.flags) { self.varied(usual, knobs, &mut random) } else { usual }
    }

    /// Adds the settings that stay the same at each start, and the scenario's flags.
    pub(super) fn member_config(
        &self,
        mut config: Config,
        knobs: &Knobs,
    ) -> Result<Config, Failure> {
        config.archive.clone_from(&self.archive.borrow());
        config.leader_priority = knobs.leader_priority(self.at);
        config.redirects_clients = knobs.redirect != 0;
        self.flags.borrow().apply(&mut config).map_err(Failure::new)?;
        Ok(config)
    }

    fn rollback(&self, knobs: &Knobs) -> Option<RollbackSetting> {
        let stream = format!("way back {} {}", self.at, self.boots.get());
        let mut random = Random::stream(knobs.seed, &stream);
        if random.happens(knobs.rollback) {
            return Some("3.7".parse().expect("it is a version"));
        }
        random.happens(knobs.rollback / 3).then_some(RollbackSetting::Off)
    }

    fn usual_config(&self, context: &RunContext) -> Config {
        let (at, knobs) = (self.at, &context.knobs);
        let first = (at as u64) < knobs.members;
        // The flags stay those of the initial cluster, unless the member must find the current
        // members.
        let (own_id, cluster) = match first && !self.lost.get() {
            true => (id(at), first_cluster(knobs)),
            false => (self.id.get(), self.with_own_name(&context.listed.borrow())),
        };
        let node = member::config_of_start(at, self.boots.get(), knobs);
        // A member without data finds itself in `--initial-cluster` by its name.
        let node = keel_core::Config { id: own_id, name: name(at), ..node };
        let passwords = Passwords::new(*COSTS.start(), member::INLINE_PASSWORD_THREADS);
        let authentication =
            Authentication { passwords, ..Authentication::new(member::INLINE_PASSWORD_THREADS) };
        Config {
            listen_client: vec![listen(at, 2379)],
            listen_peer: vec![listen(at, 2380)],
            initial: if first { InitialMembership::New } else { InitialMembership::Existing },
            self_repair: context.has_self_repair,
            compaction_pace: member::compaction_pace(knobs),
            advertise_peer_urls: vec![context.addresses.borrow().peer_url(at)],
            files: self.file_options(knobs),
            shards: shards(knobs.shards),
            limits: member::limits_of_start(at, self.boots.get(), knobs),
            drain: if knobs.is_miniature() { Duration::from_secs(1) } else { DRAIN },
            ..Config::new(PathBuf::from(name(at)), node, cluster, authentication)
        }
    }

    pub(super) fn file_options(&self, knobs: &Knobs) -> FileOptions {
        let usual = member::file_options(knobs);
        // The same at each start: the simulated device does not let the manifest grow.
        let keeps_more = self.at % 2 == 1;
        if keeps_more {
            FileOptions { checkpoints_kept: member::CHECKPOINTS_KEPT, ..usual }
        } else {
            usual
        }
    }

    fn varied(&self, usual: Config, knobs: &Knobs, random: &mut Random) -> Config {
        let needs_repair =
            self.lost.get() || self.rotten.get() || self.unsettled.get() || self.is_rejoining();
        let has_run = self.has_log() || self.lost.get();
        let mut interval = || *random.pick(&[Duration::ZERO, knobs.tick * 10]);
        let (every, compactions) = (interval(), interval());
        Config {
            initial: match has_run && random.happens(500) {
                true => InitialMembership::Existing,
                false => usual.initial,
            },
            self_repair: needs_repair || random.happens(500),
            checks: CorruptionChecks { at_start: random.happens(500), every, compactions },
            files: FileOptions {
                segment_bytes: *random.pick(&[16 << 10, 64 << 10, 256 << 10]),
                segments_kept: *random.pick(&[0, 1, 5]),
                ..usual.files
            },
            shards: shards(random.between(1, knobs.shards + 1)),
            defragment_from: random.below(2),
            ..usual
        }
    }

    /// The member list that `member add` prints, with this member's name in it.
    fn with_own_name(&self, cluster: &Cluster) -> Cluster {
        let entry = |name, peer_urls| Member { name, peer_urls, ..Member::default() };
        let listed = cluster
            .members
            .iter()
            .map(|(id, it)| (*id, entry(it.name.clone(), it.peer_urls.clone())));
        let members =
            listed.chain([(self.id.get(), entry(self.name(), vec![url(self.at, 2380)]))]).collect();
        Cluster { id: CLUSTER, members, ..Cluster::default() }
    }
}

fn shards(count: u64) -> NonZeroUsize {
    usize::try_from(count).ok().and_then(NonZeroUsize::new).expect("a plan has a few shards")
}

pub(super) fn listen(at: usize, port: u16) -> Listen {
    Listen { url: url(at, port), addr: SocketAddr::from(([0, 0, 0, 0], port)).into() }
}
