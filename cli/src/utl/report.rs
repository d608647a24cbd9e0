//! Prints values in etcd's formats.

use keel_tools::exit::ExitError;
use keel_tools::{formats, stdout};

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReportFormat {
    Simple,
    Fields,
    Json,
    Protobuf,
    Table,
}

impl ReportFormat {
    /// Parses `--write-out`.
    pub(super) fn parse(text: &str) -> Result<ReportFormat, ExitError> {
        Ok(match text {
            "simple" => ReportFormat::Simple,
            "fields" => ReportFormat::Fields,
            "json" => ReportFormat::Json,
            "protobuf" => ReportFormat::Protobuf,
            "table" => ReportFormat::Table,
            _ => return Err(ExitError::feature(formats::NO_FORM)),
        })
    }
}

/// One row of values, with its text in each format.
pub(super) struct Report {
    /// The headings of the table.
    pub(super) heads: &'static [&'static str],
    /// The cells of the row.
    pub(super) row: Vec<String>,
    /// The `fields` format.
    pub(super) fields: Vec<(&'static str, String)>,
    /// The `json` format.
    pub(super) json: String,
}

impl Report {
    /// Prints the row as a table of etcd 3.5, which scripts split at `|`.
    pub(super) fn print_ascii_table(self) -> Result<(), ExitError> {
        let table = formats::table(self.heads, &[self.row]).replace('│', "|").replace('─', "-");
        print(&table.replace(|it: char| !it.is_ascii(), "+"))
    }

    /// Prints the row.
    pub(super) fn print(self, format: ReportFormat) -> Result<(), ExitError> {
        print(&match format {
            ReportFormat::Simple => self.row.join(", ") + "\n",
            ReportFormat::Json => self.json + "\n",
            ReportFormat::Fields => {
                self.fields.iter().map(|(name, value)| format!("\"{name}\" : {value}\n")).collect()
            }
            ReportFormat::Table => formats::table(self.heads, &[self.row]),
            ReportFormat::Protobuf => return Err(ExitError::feature(formats::NO_PROTOBUF)),
        })
    }
}

/// Writes to standard output. A closed pipe ends the process.
pub(super) fn print(text: &str) -> Result<(), ExitError> {
    stdout::print(text.as_bytes())
}
