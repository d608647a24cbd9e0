//! Which keys take up the space, as `etcdctl usage` shows it of a cluster and `etcdutl inspect keys` of
//! files.

mod counter;
mod highest;
mod old_versions;

pub use counter::{KeyUsage, UsageCounter, UsageRows};

use crate::exit::ExitError;
use crate::formats::{human, table};
use crate::listing::{JsonBytes, JsonList, Page, shown_up_to};
use crate::stdout::{print, say};
use counter::{GroupTotals, KeyFigures};
use serde_json::{Value, json};

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsageFormat {
    /// Aligned columns.
    Simple,
    /// Tables as etcd draws them.
    Table,
    /// One object.
    Json,
}

/// The space of which each row has a share, in bytes.
#[derive(Clone, Copy, Debug)]
pub enum UsageSpace {
    /// The most that the store may take up.
    Quota(u64),
    /// The size of the database.
    DbSize(u64),
    /// All that was counted.
    Total,
}

/// What is printed.
pub struct UsageReport {
    /// What was counted.
    pub usage: KeyUsage,
    /// What the shares are shares of.
    pub space: UsageSpace,
    /// How JSON shows names.
    pub names: JsonBytes,
}

/// Names of Kubernetes' objects are longer than what other reports show.
const LONGEST_NAME: usize = 256;

/// Headings and rows; the last column is a name.
struct UsageTable {
    heads: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

impl UsageReport {
    /// Prints tables behind a headline, or one JSON object that begins with the fields of `head`.
    pub fn print(&self, format: UsageFormat, headline: &str, head: Value) -> Result<(), ExitError> {
        match format {
            UsageFormat::Simple => self.print_text(headline),
            UsageFormat::Table => self.print_tables(headline),
            UsageFormat::Json => self.print_json(head),
        }
    }

    /// Prints aligned columns.
    fn print_text(&self, headline: &str) -> Result<(), ExitError> {
        let mut page = Page::new();
        page.line(headline)?;
        for (at, table) in self.tables().into_iter().enumerate() {
            if at > 0 {
                page.line("")?;
            }
            page.line(aligned(&table.heads))?;
            for row in &table.rows {
                page.line(aligned(row))?;
            }
        }
        page.turn()
    }

    /// Prints tables as etcd draws them.
    fn print_tables(&self, headline: &str) -> Result<(), ExitError> {
        say(headline)?;
        for UsageTable { heads, rows } in self.tables() {
            let heads: Vec<String> = heads.iter().map(|head| head.to_uppercase()).collect();
            let heads: Vec<&str> = heads.iter().map(String::as_str).collect();
            print(table(&heads, &rows).as_bytes())?;
        }
        Ok(())
    }

    fn tables(&self) -> Vec<UsageTable> {
        let KeyUsage { has_history, total, largest, changed, .. } = &self.usage;
        let named = |name: &[u8]| shown_up_to(LONGEST_NAME, name);
        let groups = self
            .usage
            .tree()
            .into_iter()
            .map(|(depth, name, totals)| self.row(totals, "  ".repeat(depth) + &named(name)));
        let rows = groups.chain([self.row(total, String::from("total"))]).collect();
        let history: &[&str] = if *has_history { &["versions", "history"] } else { &[] };
        let space = match self.space {
            UsageSpace::Quota(_) => "of quota",
            UsageSpace::DbSize(_) => "of db size",
            UsageSpace::Total => "of total",
        };
        let heads = [&["keys", "living"], history, &[space, "prefix"]].concat();
        let mut tables = vec![UsageTable { heads, rows }];
        let changes = if *has_history { ["history", "versions"] } else { ["size", "version"] };
        for ([bytes, versions], name, keys) in [
            (["size", "version"], "largest keys", largest),
            (changes, "most changed keys", changed),
        ] {
            let rows = keys.iter().map(|(key, figures)| {
                vec![size(figures.bytes), figures.versions.to_string(), named(key)]
            });
            let rows: Vec<_> = rows.collect();
            if !rows.is_empty() {
                tables.push(UsageTable { heads: vec![bytes, versions, name], rows });
            }
        }
        tables
    }

    fn row(&self, totals: &GroupTotals, name: String) -> Vec<String> {
        let mut row = vec![totals.keys.to_string(), size(totals.living)];
        if self.usage.has_history {
            row.extend([(totals.keys + totals.old.count).to_string(), size(totals.old.bytes)]);
        }
        row.extend([format!("{:.1}%", self.percent(totals)), name]);
        row
    }

    fn print_json(&self, mut head: Value) -> Result<(), ExitError> {
        let KeyUsage { has_history, total, prefixes, largest, changed, .. } = &self.usage;
        self.add_totals(&mut head, total);
        let changes =
            if *has_history { ["historyBytes", "versions"] } else { ["bytes", "version"] };
        for (list, keys, [bytes, versions]) in
            [("largest", largest, ["bytes", "version"]), ("mostChanged", changed, changes)]
        {
            let keys = keys.iter().map(|(key, figures): (&[u8], &KeyFigures)| {
                let (field, key) = self.names.field("key", key);
                json!({ (field): key, (bytes): figures.bytes, (versions): figures.versions })
            });
            let keys: Vec<Value> = keys.collect();
            if !keys.is_empty() {
                head[list] = keys.into();
            }
        }
        let mut listed = JsonList::begin(head, "groups")?;
        for (name, totals) in prefixes.iter() {
            let (field, name) = self.names.field("prefix", name);
            let mut group = json!({ (field): name, "percent": self.percent(totals) });
            self.add_totals(&mut group, totals);
            listed.push(&group)?;
        }
        listed.end()
    }

    fn add_totals(&self, object: &mut Value, totals: &GroupTotals) {
        object["keys"] = totals.keys.into();
        object["livingBytes"] = totals.living.into();
        if self.usage.has_history {
            object["versions"] = (totals.keys + totals.old.count).into();
            object["historyBytes"] = totals.old.bytes.into();
            object["bytes"] = totals.bytes().into();
        }
    }

    /// The share of the space, with one decimal.
    fn percent(&self, totals: &GroupTotals) -> f64 {
        let space = match self.space {
            UsageSpace::Quota(bytes) | UsageSpace::DbSize(bytes) => bytes,
            UsageSpace::Total => self.usage.total.bytes(),
        };
        (1000.0 * totals.bytes() as f64 / space.max(1) as f64).round() / 10.0
    }
}

/// Numbers to the right, and the name behind them.
fn aligned(cells: &[impl AsRef<str>]) -> String {
    let Some((name, numbers)) = cells.split_last() else { return String::new() };
    let numbers: Vec<String> =
        numbers.iter().map(|number| format!("{:>10}", number.as_ref())).collect();
    format!("{}  {}", numbers.join(" "), name.as_ref())
}

fn size(bytes: u64) -> String {
    human(i64::try_from(bytes).unwrap_or(i64::MAX))
}
