//! The machine's address, for members that listen on all of its addresses and advertise none. As in
//! etcd, it is that of the default route, so that other machines can reach the member there.

#[cfg(target_os = "linux")]
mod routes;

use super::settings::Settings;
use keel_wire::messages::urls::split_host_port;
#[cfg(target_os = "linux")]
use routes::default_host;
use std::net::SocketAddr;

/// The settings with the machine's address in place of `localhost` in URLs that are advertised by
/// default, where the server listens on all addresses.
pub fn advertised(settings: Settings) -> Settings {
    let mut settings = settings;
    let mut ways = vec![(flag!("advertise-client-urls"), flag!("listen-client-urls"))];
    if settings.text(flag!("initial-cluster")).is_empty() || super::autopilot::is_on(&settings) {
        // Otherwise the list names this member's URL, too, and they have to agree.
        ways.push((flag!("initial-advertise-peer-urls"), flag!("listen-peer-urls")));
    }
    for (advertises, listens) in ways {
        let listened = settings.text(listens).split(',').map(|url| split_host_port(url.trim()));
        let port = listened.filter(|(host, _)| *host == "0.0.0.0").find_map(|(_, port)| port);
        let port =
            port.filter(|_| !settings.is_changed(advertises)).and_then(|port| port.parse().ok());
        if let Some((port, host)) = port.zip(port.and_then(|_: u16| default_host())) {
            settings = settings.advertising(advertises, SocketAddr::new(host, port));
        }
    }
    settings
}

/// etcd, too, finds it only on Linux.
#[cfg(not(target_os = "linux"))]
fn default_host() -> Option<std::net::IpAddr> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::UdpSocket;

    fn advertised_with(args: &[&str]) -> [String; 2] {
        let settings = advertised(Settings::of_line(args));
        let text = |name| settings.text(name).to_owned();
        [text("advertise-client-urls"), text("initial-advertise-peer-urls")]
    }

    #[test]
    fn all_addresses_are_advertised_as_the_machines_own() {
        let here = |port| match default_host() {
            Some(host) => format!("http://{}", SocketAddr::new(host, port)),
            None => format!("http://localhost:{port}"),
        };
        if let Some(host) = default_host() {
            UdpSocket::bind((host, 0)).expect("it is an address of this machine");
        }
        let everywhere =
            ["--listen-client-urls=http://0.0.0.0:2379", "--listen-peer-urls=http://0.0.0.0:2380"];
        assert_eq!(advertised_with(&everywhere), [here(2379), here(2380)]);
        let named = [&everywhere[..], &["--advertise-client-urls=http://127.0.0.1:1"]].concat();
        assert_eq!(advertised_with(&named)[0], "http://127.0.0.1:1");
        let listed =
            [&everywhere[..], &["--initial-cluster=default=http://localhost:2380"]].concat();
        assert_eq!(advertised_with(&listed)[1], "http://localhost:2380");
        assert_eq!(advertised_with(&[]), ["http://localhost:2379", "http://localhost:2380"]);
    }
}
