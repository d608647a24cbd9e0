//! `ls`: one level of the key space.

use super::client::CtlClient;
use super::fields::{FieldLines, plain};
use super::json::JsonObject;
use super::key_pages::{KeyPages, prefix_of};
use super::output::{Output, OutputFormat};
use clap::Args as ClapArgs;
use keel_tools::exit::ExitError;
use keel_tools::formats::{NO_PROTOBUF, NO_TABLE, quoted};
use keel_tools::key_levels::part_end;
use keel_tools::stdout::print;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::ffi::OsString;

/// Arguments of `ls`.
#[derive(Debug, ClapArgs)]
pub(crate) struct Ls {
    /// Prefix of the names; without one, the first level is listed
    #[arg(value_name = "PREFIX")]
    words: Vec<OsString>,
    /// Linearizable (l) or serializable (s) read
    #[arg(long, default_value = "l")]
    consistency: String,
    /// Print names that are UTF-8 as text; needs the output format json
    #[arg(long)]
    text: bool,
}

const SEPARATOR: &[u8] = b"/";

/// The limits of a page, in keys. The keys below a name are read in vain, so pages are small where
/// they had few names.
const PAGE: (i64, i64) = (16, 1000);

pub(super) async fn run(client: &CtlClient, output: Output, ls: Ls) -> Result<(), ExitError> {
    let prefix = prefix_of("ls", &ls.words)?;
    let mut list = NameList::new(output.with_text(ls.text)?)?;
    let mut pages = KeyPages::new(client, &prefix, &ls.consistency, true)?;
    let mut limit = PAGE.0;
    // The last name that has more below it.
    let mut parent: Option<Vec<u8>> = None;
    while let Some(page) = pages.next(limit).await? {
        list.begin(&pages.header);
        let mut names = 0;
        for kv in &page.kvs {
            if parent.as_ref().is_some_and(|parent| kv.key.starts_with(parent)) {
                continue;
            }
            parent = part_end(&kv.key, prefix.len(), SEPARATOR).map(|end| kv.key[..end].to_vec());
            match &parent {
                Some(parent) => list.push("prefix", parent),
                None => list.push("key", &kv.key),
            }
            names += 1;
        }
        list.print()?;
        if let Some(parent) = &parent {
            pages.skip(parent);
        }
        limit = (2 * names).clamp(PAGE.0, PAGE.1);
    }
    list.begin(&pages.header);
    list.end()
}

/// Names that are printed as they are found.
struct NameList {
    output: Output,
    /// What is not printed yet.
    text: String,
    begun: bool,
    first: bool,
}

impl NameList {
    fn new(output: Output) -> Result<NameList, ExitError> {
        match output.format {
            OutputFormat::Table => Err(ExitError::feature(NO_TABLE)),
            OutputFormat::Protobuf => Err(ExitError::feature(NO_PROTOBUF)),
            _ => Ok(NameList { output, text: String::new(), begun: false, first: true }),
        }
    }

    /// Adds what stands before the names, once.
    fn begin(&mut self, header: &pb::ResponseHeader) {
        if std::mem::replace(&mut self.begun, true) {
            return;
        }
        match self.output.format {
            OutputFormat::Json => {
                let header = JsonObject::new().header_fields(header).done();
                self.text += &format!("{{\"header\":{header},\"names\":[");
            }
            OutputFormat::Fields => {
                let mut lines = FieldLines::new(self.output.hex);
                lines.header(Some(header));
                self.text += &lines.text;
            }
            _ => {}
        }
    }

    /// Adds a name; `kind` says whether it is a key, or a prefix of keys.
    fn push(&mut self, kind: &str, name: &[u8]) {
        match self.output.format {
            OutputFormat::Json => {
                let comma = if std::mem::take(&mut self.first) { "" } else { "," };
                let name = JsonObject::new().shown(kind, name, self.output.bytes).done();
                self.text += &format!("{comma}{name}");
            }
            OutputFormat::Fields => {
                let kind = if kind == "key" { "Key" } else { "Prefix" };
                self.text += &format!("\"{kind}\" : {}\n", quoted(name));
            }
            _ if self.output.hex => {
                self.text += &String::from_utf8_lossy(&self.output.bytes(name));
                self.text.push('\n');
            }
            _ => self.text += &format!("{}\n", plain(name)),
        }
    }

    fn print(&mut self) -> Result<(), ExitError> {
        print(std::mem::take(&mut self.text).as_bytes())
    }

    fn end(mut self) -> Result<(), ExitError> {
        if self.output.format == OutputFormat::Json {
            self.text += "]}\n";
        }
        self.print()
    }
}
