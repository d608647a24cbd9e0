//! Prints the figures as a Markdown table.

use super::rows::Figure;
use std::collections::BTreeMap;
use std::fmt::Write;

/// The figures of all runs: by row and figure, then by server, with one value per round.
#[derive(Debug, Default)]
pub(crate) struct Table {
    lines: Vec<(String, &'static str, bool)>,
    values: BTreeMap<(String, &'static str, String), Vec<f64>>,
}

impl Table {
    /// Adds the figures of a run.
    pub(crate) fn add(&mut self, row: &str, server: &str, figures: Vec<Figure>) {
        for figure in figures {
            let line = (row.to_owned(), figure.name, figure.more_is_better);
            if !self.lines.contains(&line) {
                self.lines.push(line);
            }
            let cell = (row.to_owned(), figure.name, server.to_owned());
            self.values.entry(cell).or_default().push(figure.value);
        }
    }

    /// The medians of each server, and the ratio of the first one to each of the others: above one
    /// is better.
    #[must_use]
    pub(crate) fn render(&self, servers: &[String]) -> String {
        let mut out = String::from("| row | figure |");
        for server in servers {
            let _ = write!(out, " {server} |");
        }
        let others = &servers[1..];
        for other in others {
            match others {
                [_] => out.push_str(" better by |"),
                _ => drop(write!(out, " better than {other} by |")),
            }
        }
        out.push_str("\n|---|---|");
        out.push_str(&"---|".repeat(servers.len() + others.len()));
        out.push('\n');
        for (row, name, more_is_better) in &self.lines {
            let _ = write!(out, "| {row} | {name} |");
            let rounds: Vec<&[f64]> = servers.iter().map(|it| self.rounds(row, name, it)).collect();
            for values in &rounds {
                let _ = write!(out, " {} |", number(median(values)));
            }
            for theirs in &rounds[1..] {
                let ours = rounds[0];
                let ratio = if *more_is_better { ratio(ours, theirs) } else { ratio(theirs, ours) };
                let _ = write!(out, " {} |", ratio.map_or("-".into(), |it| format!("{it:.2}×")));
            }
            out.push('\n');
        }
        out
    }

    fn rounds(&self, row: &str, name: &'static str, server: &str) -> &[f64] {
        self.values.get(&(row.to_owned(), name, server.to_owned())).map_or(&[], Vec::as_slice)
    }
}

/// The ratio of the medians, unless the rounds differ more than those do. Servers that take turns drift together,
/// so the spread is that of their differences.
fn ratio(above: &[f64], below: &[f64]) -> Option<f64> {
    let differences = above.iter().zip(below).map(|(above, below)| above - below);
    let spread = (differences.clone().reduce(f64::max)? - differences.reduce(f64::min)?) / 2.0;
    let (above, below) = (median(above), median(below));
    Some(above / below).filter(|ratio| ratio.is_finite() && spread <= (above - below).abs())
}

fn median(values: &[f64]) -> f64 {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

fn number(value: f64) -> String {
    match value {
        v if v.is_nan() => String::from("-"),
        v if v >= 1000.0 || v == 0.0 => format!("{v:.0}"),
        v if v >= 10.0 => format!("{v:.1}"),
        v if v >= 0.1 => format!("{v:.3}"),
        v => format!("{v:.5}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_that_differ_more_than_the_servers_give_no_ratio() {
        let cases = [
            ([10.0, 16.0, 300.0], [20.0, 30.0, 40.0], None),
            ([10.0, 16.0, 300.0], [1500.0, 1600.0, 1700.0], Some(0.01)),
            ([99.0, 198.0, 297.0], [100.0, 200.0, 300.0], Some(0.99)),
            ([1.0, 1.0, 1.0], [0.0, 0.0, 0.0], None),
        ];
        for (above, below, expected) in cases {
            assert_eq!(ratio(&above, &below), expected, "{above:?} to {below:?}");
        }
    }

    #[test]
    fn a_ratio_above_one_is_better_whichever_way_the_figure_counts() {
        let figure = |name, value, more_is_better| Figure { name, value, more_is_better };
        let mut table = Table::default();
        let row = |speed, wait| vec![figure("calls/s", speed, true), figure("ms", wait, false)];
        table.add("put", "a", row(300.0, 2.0));
        table.add("put", "a", row(100.0, 1.0));
        table.add("put", "a", row(200.0, 3.0));
        table.add("put", "b", row(100.0, 4.0));
        let servers = [String::from("a"), String::from("b")];
        let text = table.render(&servers);
        assert!(text.contains("| put | calls/s | 200.0 | 100.0 | 2.00× |"), "{text}");
        assert!(text.contains("| put | ms | 2.000 | 4.000 | 2.00× |"), "{text}");
        table.add("put", "c", row(400.0, 1.0));
        let text = table.render(&["a", "b", "c"].map(String::from));
        assert!(
            text.contains(
                "| better than b by | better than c by |\n|---|---|---|---|---|---|---|\n"
            )
        );
        assert!(text.contains("| put | ms | 2.000 | 4.000 | 1.000 | 2.00× | 0.50× |"), "{text}");
    }
}
