//! A program on `etcd-client`: it watches, holds leases, and takes turns at a lock and in an
//! election (the "office"). It reports in lines, and ends with its standard input.

use etcd_client::{Client, Error, LockOptions, PutOptions, ResignOptions, WatchOptions};
use std::fmt::Display;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::task::spawn_local;

const SOON: Duration = Duration::from_millis(50);

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let words: Vec<String> = std::env::args().collect();
    let (name, endpoints) = (words[1].clone(), words[2].split(',').collect::<Vec<_>>());
    let numbers = [&words[3], &words[4]].map(|word| word.parse().expect("a number"));
    let [revision, seconds] = numbers;
    let client = Client::connect(endpoints, None).await.expect("it connects when it is used");
    let all = async {
        spawn_local(watch(client.clone(), revision));
        spawn_local(observe(client.clone(), name.clone()));
        for who in ["a", "b"] {
            spawn_local(hold(client.clone(), name.clone(), who, seconds));
        }
        let mut input = Vec::new();
        tokio::io::stdin().read_to_end(&mut input).await.expect("it can be read");
    };
    tokio::task::LocalSet::new().run_until(all).await;
    // This does not wait for the pending read of standard input.
    std::process::exit(0);
}

/// A watch ends with its member, and is resumed after the last event.
async fn watch(client: Client, mut revision: i64) {
    loop {
        match watch_once(client.clone(), &mut revision).await {
            Ok(()) => again("watch", "it ended"),
            Err(error) => again("watch", error),
        }
        tokio::time::sleep(SOON).await;
    }
}

async fn watch_once(mut client: Client, revision: &mut i64) -> Result<(), Error> {
    let from = WatchOptions::new().with_prefix().with_start_revision(*revision);
    let mut stream = client.watch("w/", Some(from)).await?;
    while let Some(response) = stream.message().await? {
        for kv in response.events().iter().filter_map(|event| event.kv()) {
            println!("{}", kv.key_str()?);
            *revision = kv.mod_revision() + 1;
        }
    }
    Ok(())
}

async fn observe(client: Client, name: String) {
    loop {
        match observe_once(client.clone(), &name).await {
            Ok(()) => again("observe", "it ended"),
            Err(error) => again("observe", error),
        }
        tokio::time::sleep(SOON).await;
    }
}

async fn observe_once(mut client: Client, name: &str) -> Result<(), Error> {
    let mut stream = client.observe(format!("office/{name}")).await?;
    while let Some(leader) = stream.message().await? {
        println!("leader {}", leader.kv().map_or(Ok(""), |kv| kv.value_str())?);
    }
    Ok(())
}

/// Holds a lease, and with it takes turns with the other holder at the lock and the office.
async fn hold(client: Client, name: String, who: &'static str, seconds: i64) {
    let lease =
        insist("lease", async || client.clone().lease_grant(seconds, None).await).await.id();
    let key = format!("held/{name}/{who}");
    let leased = PutOptions::new().with_lease(lease);
    insist("put", async || client.clone().put(key.as_str(), "", Some(leased.clone())).await).await;
    println!("lease {who} {lease}");
    spawn_local(lock(client.clone(), name.clone(), who, lease));
    spawn_local(campaign(client.clone(), name, who, lease));
    loop {
        match renew(client.clone(), who, lease, seconds).await {
            Ok(()) => again("keepalive", "it ended"),
            Err(error) => again("keepalive", error),
        }
        tokio::time::sleep(SOON).await;
    }
}

async fn renew(mut client: Client, who: &str, lease: i64, seconds: i64) -> Result<(), Error> {
    let (mut keeper, mut renewed) = client.lease_keep_alive(lease).await?;
    loop {
        keeper.keep_alive().await?;
        match renewed.message().await? {
            Some(answer) if answer.ttl() <= 0 => println!("lost the lease of {who}"),
            Some(_) => {}
            None => return Ok(()),
        }
        tokio::time::sleep(Duration::from_secs(seconds.unsigned_abs()) / 3).await;
    }
}

async fn lock(client: Client, name: String, who: &str, lease: i64) {
    let name = format!("lock/{name}");
    loop {
        let leased = || Some(LockOptions::new().with_lease(lease));
        let held =
            insist("lock", async || client.clone().lock(name.as_str(), leased()).await).await;
        inside("lock", who, "").await;
        insist("unlock", async || client.clone().unlock(held.key()).await).await;
    }
}

async fn campaign(client: Client, name: String, who: &str, lease: i64) {
    let name = format!("office/{name}");
    let (mut attempt, mut value) = (0, String::new());
    loop {
        let campaign = async || {
            attempt += 1;
            value = format!("{who}{attempt}");
            client.clone().campaign(name.as_str(), value.as_str(), lease).await
        };
        let held = insist("campaign", campaign).await;
        inside("office", who, &value).await;
        let leader =
            || held.leader().map(|leader| ResignOptions::new().with_leader(leader.clone()));
        insist("resign", async || client.clone().resign(leader()).await).await;
    }
}

async fn inside(what: &str, who: &str, value: &str) {
    println!("enter {what} {who} {value}");
    tokio::time::sleep(Duration::from_millis(200)).await;
    println!("leave {what} {who}");
}

async fn insist<T>(what: &str, mut call: impl AsyncFnMut() -> Result<T, Error>) -> T {
    loop {
        match call().await {
            Ok(answer) => return answer,
            Err(error) => again(what, error),
        }
        tokio::time::sleep(SOON).await;
    }
}

fn again(what: &str, why: impl Display) {
    println!("again: {what}: {}", why.to_string().replace('\n', " "));
}
