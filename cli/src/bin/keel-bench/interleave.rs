//! Turns in slices, for differences of a few percent.
//!
//! A shared machine changes its speed by more than that from one second to the next, so the servers
//! alternate much faster. Each is suspended during the slices of the others: otherwise it would do its
//! background work in their time.

use super::rows::{self, Figure, Turn};
use keel_load::cluster::Cluster;
use std::io;
use std::time::Duration;

/// The length of a slice.
const SLICE: Duration = Duration::from_millis(100);

/// One turn of each server. Returns the figures of each: the means of its slices.
pub(crate) async fn run(
    row: &str,
    servers: &[&Cluster],
    turn: Turn,
) -> io::Result<Vec<Vec<Figure>>> {
    let mut slices = vec![Vec::new(); servers.len()];
    servers.iter().try_for_each(|server| signal(server, "STOP"))?;
    for _ in 0..turn.span.as_millis() / SLICE.as_millis() {
        for (server, slices) in servers.iter().zip(&mut slices) {
            signal(server, "CONT")?;
            slices.push(rows::run(row, server, Turn { span: SLICE, ..turn }).await?);
            signal(server, "STOP")?;
        }
    }
    servers.iter().try_for_each(|server| signal(server, "CONT"))?;
    Ok(slices.iter().map(|slices| means(slices)).collect())
}

fn signal(server: &Cluster, name: &str) -> io::Result<()> {
    server.members.iter().try_for_each(|member| member.signal(name))
}

fn means(slices: &[Vec<Figure>]) -> Vec<Figure> {
    let mean = |(nth, figure): (usize, &Figure)| {
        let sum: f64 = slices.iter().map(|figures| figures[nth].value).sum();
        Figure { value: sum / slices.len() as f64, ..figure.clone() }
    };
    slices.first().into_iter().flatten().enumerate().map(mean).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_slice_counts_in_full() {
        let figure = |name, value| Figure { name, value, more_is_better: true };
        let slice = |calls, wait| vec![figure("calls/s", calls), figure("ms", wait)];
        let means = means(&[slice(90.0, 1.0), slice(90.0, 1.0), slice(0.0, 100.0)]);
        let means: Vec<_> = means.iter().map(|figure| (figure.name, figure.value)).collect();
        assert_eq!(means, [("calls/s", 60.0), ("ms", 34.0)]);
    }
}
