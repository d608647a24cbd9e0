//! Clients on `etcd-client`, which retries nothing. `application.py` describes the commands.

use etcd_client::{Client, PutOptions, WatchOptions};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::{sleep, timeout};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone)]
struct App {
    name: String,
    client: Client,
    ttl: Duration,
    timeout: Duration,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut apps = BTreeMap::new();
    let mut input = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = input.next_line().await? {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["open", name, endpoints] => {
                apps.insert(name.to_owned(), App::open(name, endpoints).await?);
            }
            [verb, name, id, _] => {
                tokio::spawn(apps[name].clone().call(verb.to_owned(), id.to_owned()));
            }
            _ => return Err(format!("unknown command: {line}").into()),
        }
    }
    Ok(())
}

fn seconds(variable: &str) -> Result<Duration> {
    Ok(Duration::from_secs(std::env::var(variable)?.parse()?))
}

impl App {
    async fn open(name: &str, endpoints: &str) -> Result<App> {
        let (ttl, timeout) = (seconds("TTL")?, seconds("TIMEOUT")?);
        let client = Client::connect(endpoints.split(',').collect::<Vec<_>>(), None).await?;
        let mut app = App { name: name.to_owned(), client, ttl, timeout };
        let lease = app.client.lease_grant(ttl.as_secs().try_into()?, None).await?.id();
        tokio::spawn(app.clone().keep_watching());
        tokio::spawn(app.clone().keep_renewing(lease));
        let leased = PutOptions::new().with_lease(lease);
        app.client.put(format!("lease/{name}"), "", Some(leased)).await?;
        println!("opened {name}");
        Ok(app)
    }

    async fn keep_watching(mut self) {
        let mut revision = 0;
        loop {
            let Err(error) = self.watch(&mut revision).await;
            println!("ended {} watch: {error}", self.name);
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn watch(&mut self, revision: &mut i64) -> Result<Infallible> {
        let from = WatchOptions::new().with_start_revision(*revision);
        let mut stream = self.client.watch("/ticks/now", Some(from)).await?;
        while let Some(response) = stream.message().await?.filter(|it| !it.canceled()) {
            for pair in response.events().iter().filter_map(|event| event.kv()) {
                println!("event {} {}", self.name, pair.value_str()?);
                *revision = pair.mod_revision() + 1;
            }
        }
        Err("closed by the server".into())
    }

    async fn keep_renewing(mut self, lease: i64) {
        loop {
            let Err(error) = self.renew(lease).await;
            println!("ended {} renewal: {error}", self.name);
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn renew(&mut self, lease: i64) -> Result<Infallible> {
        let opening = self.client.lease_keep_alive(lease);
        let (mut keeper, mut renewals) = timeout(self.timeout, opening).await??;
        loop {
            sleep(self.ttl / 3).await;
            keeper.keep_alive().await?;
            timeout(self.timeout, renewals.message()).await??.ok_or("closed by the server")?;
        }
    }

    async fn call(mut self, verb: String, id: String) {
        let name = self.name.as_str();
        let call = async {
            match verb.as_str() {
                "put" => self.client.put(name, id.as_str(), None).await.map(drop),
                _ => self.client.get(name, None).await.map(drop),
            }
        };
        match timeout(self.timeout, call).await {
            Ok(Ok(())) => println!("ok {name} {id}"),
            Ok(Err(error)) => println!("error {name} {verb}: {error}"),
            Err(elapsed) => println!("error {name} {verb}: {elapsed}"),
        }
    }
}
