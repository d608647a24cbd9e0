//! The lines of a report: all of it, or what a terminal has room for.

use keel_tools::formats::table;

/// What is shown in place of an unknown value.
pub(super) const UNKNOWN: &str = "-";
/// The members' columns that a narrow terminal does without, in this order.
const DISPENSABLE: [&str; 5] = ["ID", "DB SIZE", "RECEIVED/S", "SENT/S", "SYNC"];
/// What says little at the start of a method or an endpoint.
const NOISE: [&str; 3] = ["/etcdserverpb.", "http://", "https://"];
/// No column is cut to fewer characters.
const NARROWEST: usize = 10;

/// How a list is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListStyle {
    Columns,
    Table,
}

/// The room on a terminal, in characters.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScreenSize {
    pub(super) width: usize,
    pub(super) height: usize,
}

/// A report before its layout.
pub(super) struct ReportText {
    /// The parts of the first line.
    pub(super) notes: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The first column has the endpoints, and the last one their errors.
    pub(super) members: ReportList,
    pub(super) lists: Vec<ReportList>,
}

/// Headings in the first row, and the rows below them.
pub(super) struct ReportList(Vec<Vec<String>>);

impl ReportText {
    /// All of it, in lines of any length.
    pub(super) fn whole(&self, style: ListStyle) -> String {
        let mut lines = vec![self.notes.join(", ")];
        lines.extend(self.warnings.iter().cloned());
        for list in [&self.members].into_iter().chain(&self.lists) {
            lines.extend((style == ListStyle::Columns).then(String::new));
            lines.extend(list.lines(style));
        }
        lines.join("\n") + "\n"
    }

    /// What fits. Errors come whole, and the lists share the rest, so that each shows its heaviest rows.
    pub(super) fn fitted(mut self, style: ListStyle, size: ScreenSize) -> Vec<String> {
        let mut lines = wrapped(&self.notes.join(", "), size.width);
        lines.extend(self.warnings.iter().flat_map(|warning| wrapped(warning, size.width)));
        self.members.trim();
        let errors = self.members.take_errors();
        for head in DISPENSABLE {
            if self.members.width(style) > size.width {
                self.members.retain_columns(|column| column[0] != head);
            }
        }
        self.members.narrow(style, size.width);
        lines.extend(self.members.lines(style));
        lines.extend(errors.iter().flat_map(|error| wrapped(error, size.width)));
        let shares = shares(&self.lists, style, size.height.saturating_sub(lines.len()));
        for (mut list, rows) in self.lists.into_iter().zip(shares).filter(|(_, rows)| *rows > 0) {
            list.0.truncate(1 + rows);
            list.trim();
            list.retain_columns(|column| column[1..].iter().any(|cell| *cell != UNKNOWN));
            list.narrow(style, size.width);
            lines.extend((style == ListStyle::Columns).then(String::new));
            lines.extend(list.lines(style));
        }
        lines.truncate(size.height);
        lines
    }
}

/// How many rows of each list find room in so many lines: they get one in turn.
fn shares(lists: &[ReportList], style: ListStyle, mut room: usize) -> Vec<usize> {
    let frame = if style == ListStyle::Table { 4 } else { 2 };
    let mut shares = vec![0; lists.len()];
    for row in 1..lists.iter().map(|list| list.0.len()).max().unwrap_or_default() {
        let lines = if row == 1 { 1 + frame } else { 1 };
        for (list, share) in lists.iter().zip(&mut shares) {
            if row < list.0.len() && *share + 1 == row && room >= lines {
                *share = row;
                room -= lines;
            }
        }
    }
    shares
}

impl ReportList {
    pub(super) fn new(heads: &[&str], rows: Vec<Vec<String>>) -> ReportList {
        let heads = heads.iter().map(|head| (*head).to_owned()).collect();
        ReportList([heads].into_iter().chain(rows).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.len() == 1
    }

    fn lines(&self, style: ListStyle) -> Vec<String> {
        if style == ListStyle::Table {
            let heads: Vec<&str> = self.0[0].iter().map(String::as_str).collect();
            return table(&heads, &self.0[1..]).lines().map(String::from).collect();
        }
        let widths = self.widths();
        let line = |row: &Vec<String>| {
            let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
            cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
        };
        self.0.iter().map(line).collect()
    }

    /// Each column is as wide as its longest cell.
    fn widths(&self) -> Vec<usize> {
        let width = |at: usize| self.0.iter().map(|row| row[at].chars().count()).max();
        (0..self.0[0].len()).filter_map(width).collect()
    }

    fn width(&self, style: ListStyle) -> usize {
        let widths = self.widths();
        let between = match style {
            ListStyle::Columns => 2 * widths.len().saturating_sub(1),
            ListStyle::Table => 3 * widths.len() + 1,
        };
        widths.iter().sum::<usize>() + between
    }

    /// Removes the [`NOISE`].
    fn trim(&mut self) {
        for cell in self.0.iter_mut().flatten() {
            if let Some(rest) = NOISE.iter().find_map(|noise| cell.strip_prefix(noise)) {
                *cell = rest.to_owned();
            }
        }
    }

    /// Turns the members' last column into sentences. Members with the same errors share one.
    fn take_errors(&mut self) -> Vec<String> {
        let mut errors: Vec<(String, String)> = Vec::new();
        self.0[0].pop();
        for row in &mut self.0[1..] {
            let Some(error) = row.pop().filter(|error| !error.is_empty()) else { continue };
            match errors.iter_mut().find(|(_, known)| *known == error) {
                Some((endpoints, _)) => *endpoints += &format!(", {}", row[0]),
                None => errors.push((row[0].clone(), error)),
            }
        }
        errors.into_iter().map(|(endpoints, error)| format!("{endpoints}: {error}")).collect()
    }

    /// Keeps the columns that pass a test, which gets heading and cells.
    fn retain_columns(&mut self, keep: impl Fn(&[&str]) -> bool) {
        for at in (0..self.0[0].len()).rev() {
            if !keep(&self.0.iter().map(|row| row[at].as_str()).collect::<Vec<_>>()) {
                self.0.iter_mut().for_each(|row| drop(row.remove(at)));
            }
        }
    }

    /// Cuts the widest columns until the list fits.
    fn narrow(&mut self, style: ListStyle, room: usize) {
        let mut widths = self.widths();
        for _ in room..self.width(style) {
            if let Some(widest) = widths.iter_mut().max().filter(|widest| **widest > NARROWEST) {
                *widest -= 1;
            }
        }
        for row in &mut self.0 {
            row.iter_mut().zip(&widths).for_each(|(cell, width)| *cell = cut(cell, *width));
        }
    }
}

/// A text without its middle, since names differ at both ends.
fn cut(text: &str, width: usize) -> String {
    let chars: Vec<char> = text.chars().collect();
    if chars.len() <= width {
        return text.to_owned();
    }
    let (front, back) = (&chars[..(width - 1) / 2], &chars[chars.len() - width / 2..]);
    front.iter().chain(&['…']).chain(back).collect()
}

/// A text in lines that are broken at spaces, or within a word that is longer than a line.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        let word: Vec<char> = word.chars().collect();
        match lines.last_mut().filter(|line| line.chars().count() + 1 + word.len() <= width) {
            Some(line) => line.extend([' '].iter().chain(&word)),
            None => lines.extend(word.chunks(width.max(1)).map(String::from_iter)),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    const ERROR: &str = "rpc error: code = Unavailable desc = connection error: the member at this \
                         address has refused the connection";

    fn list(heads: &str, row: &str, rows: usize) -> ReportList {
        let row: Vec<String> = row.split('|').map(String::from).collect();
        ReportList::new(&heads.split('|').collect::<Vec<_>>(), vec![row; rows])
    }

    fn crowded() -> ReportText {
        let long = "x".repeat(200);
        ReportText {
            notes: vec![String::from("leases 3")],
            warnings: Vec::new(),
            members: list(
                "ENDPOINT|ID|ROLE|LAG|DB SIZE|IN USE|OF QUOTA|SYNC|RECEIVED/S|SENT/S|ERRORS",
                &format!(
                    "https://10.0.0.1:2379|8e9e05c52164694d|follower|0|20 MB|10 MB|0.5%|1.0ms|1 kB|2 kB|{ERROR}"
                ),
                3,
            ),
            lists: vec![
                list("CALLS/S|METHOD", "1.0|/etcdserverpb.KV/Put", 10),
                list("KEYS/S|PREFIX", &format!("1.0|begin{long}end"), 10),
                list("CALLS/S|CLIENT|USER|CERTIFICATE", "1.0|10.0.0.7|-|kube-apiserver", 10),
                list("SLOWEST|KEY", "1.0ms|a", 10),
            ],
        }
    }

    #[test]
    fn a_small_terminal_has_the_errors_and_each_list() {
        let lines = crowded().fitted(ListStyle::Columns, ScreenSize { width: 80, height: 24 });
        let text = lines.join(" ");
        assert_eq!(lines.len(), 24);
        for part in
            [ERROR, "SENT/S", " KV/Put", "beginx", "x…x", "xend", "kube-apiserver", "SLOWEST"]
        {
            assert!(text.contains(part), "{part} is not in {lines:#?}");
        }
    }

    #[test]
    fn no_line_is_beyond_the_terminal() {
        for style in [ListStyle::Columns, ListStyle::Table] {
            for (width, height) in [(80, 24), (60, 10), (200, 100), (1, 1)] {
                let lines = crowded().fitted(style, ScreenSize { width, height });
                let fit = lines.iter().all(|line| line.chars().count() <= width);
                assert!(fit && lines.len() <= height, "{width} x {height}: {lines:#?}");
            }
        }
    }
}
