//! Prints responses in etcd's formats.

use super::fields::{FieldLines, plain};
use super::json::{self, JsonObject};
use clap::ValueEnum;
use keel_tools::exit::ExitError;
use keel_tools::formats::{NO_FIELDS, NO_PROTOBUF, NO_TABLE};
use keel_tools::kubernetes;
use keel_tools::listing::JsonBytes;
use keel_tools::stdout::print;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use prost::Message;

/// etcd's `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum OutputFormat {
    Simple,
    Fields,
    Json,
    Protobuf,
    Table,
}

/// The output flags.
#[derive(Clone, Copy, Debug)]
pub(super) struct Output {
    pub(super) format: OutputFormat,
    /// Print keys and values as `\x` escapes.
    pub(super) hex: bool,
    /// How JSON shows keys and values.
    pub(super) bytes: JsonBytes,
    /// Print Kubernetes' objects as YAML.
    pub(super) decode: bool,
}

impl Output {
    /// The same, with the flag `--text` applied.
    pub(super) fn with_text(self, text: bool) -> Result<Output, ExitError> {
        match (text, self.format) {
            (false, _) => Ok(self),
            (true, OutputFormat::Json) => Ok(Output { bytes: JsonBytes::Text, ..self }),
            (true, _) => Err(ExitError::arguments("--text is only for `--write-out=json`")),
        }
    }

    /// The same, with the flag `--decode` applied.
    pub(super) fn with_decode(self, decode: bool) -> Result<Output, ExitError> {
        if decode && (self.format != OutputFormat::Simple || self.hex) {
            let line = "--decode is only for `--write-out=simple`, and not for `--hex`";
            return Err(ExitError::arguments(line));
        }
        Ok(Output { decode, ..self })
    }

    pub(super) fn bytes(self, bytes: &[u8]) -> Vec<u8> {
        if !self.hex {
            return bytes.to_vec();
        }
        bytes.iter().flat_map(|byte| format!("\\x{byte:02x}").into_bytes()).collect()
    }

    pub(super) fn key_value(self, out: &mut Vec<u8>, kv: &mvccpb::KeyValue, value_only: bool) {
        let (key, value) = if self.decode {
            let value = kubernetes::readable(&kv.value, kv.mod_revision);
            (plain(&kv.key).into_bytes(), value.into_bytes())
        } else {
            (self.bytes(&kv.key), self.bytes(&kv.value))
        };
        if !value_only {
            out.extend(key);
            out.push(b'\n');
        }
        out.extend(value);
        out.push(b'\n');
    }

    /// Prints a response, with a closure for each format; `table` is not supported.
    pub(super) fn message(
        self,
        message: &impl Message,
        json: impl FnOnce() -> String,
        fields: impl FnOnce(&mut FieldLines),
        simple: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), ExitError> {
        let mut out = Vec::new();
        match self.format {
            OutputFormat::Simple => simple(&mut out),
            OutputFormat::Json => out.extend((json() + "\n").into_bytes()),
            OutputFormat::Protobuf => out.extend(message.encode_to_vec()),
            OutputFormat::Fields => {
                let mut lines = FieldLines::new(self.hex);
                fields(&mut lines);
                out.extend(lines.text.into_bytes());
            }
            OutputFormat::Table => return Err(ExitError::feature(NO_TABLE)),
        }
        print(&out)
    }

    pub(super) fn put(self, put: &pb::PutResponse) -> Result<(), ExitError> {
        self.message(
            put,
            || json::put(put),
            |lines| lines.put(put),
            |out| self.simple_put(put, out),
        )
    }

    fn simple_put(self, put: &pb::PutResponse, out: &mut Vec<u8>) {
        out.extend(b"OK\n");
        if let Some(kv) = &put.prev_kv {
            self.key_value(out, kv, false);
        }
    }

    pub(super) fn range(
        self,
        range: &pb::RangeResponse,
        value_only: bool,
    ) -> Result<(), ExitError> {
        self.message(
            range,
            || json::range(range, self.bytes),
            |lines| lines.range(range),
            |out| {
                for (at, kv) in range.kvs.iter().enumerate() {
                    // So that all values are one file for `kubectl`.
                    if self.decode && value_only && at > 0 {
                        out.extend(b"---\n");
                    }
                    self.key_value(out, kv, value_only);
                }
            },
        )
    }

    pub(super) fn delete(self, delete: &pb::DeleteRangeResponse) -> Result<(), ExitError> {
        self.message(
            delete,
            || json::delete(delete),
            |lines| lines.delete(delete),
            |out| self.simple_delete(delete, out),
        )
    }

    fn simple_delete(self, delete: &pb::DeleteRangeResponse, out: &mut Vec<u8>) {
        out.extend(format!("{}\n", delete.deleted).into_bytes());
        for kv in &delete.prev_kvs {
            self.key_value(out, kv, false);
        }
    }

    pub(super) fn txn(self, txn: &pb::TxnResponse) -> Result<(), ExitError> {
        self.message(
            txn,
            || json::txn(txn),
            |lines| lines.txn(txn),
            |out| self.simple_txn(txn, out),
        )
    }

    fn simple_txn(self, txn: &pb::TxnResponse, out: &mut Vec<u8>) {
        use pb::response_op::Response;
        let verdict: &[u8] = if txn.succeeded { b"SUCCESS\n" } else { b"FAILURE\n" };
        out.extend(verdict);
        for op in &txn.responses {
            out.push(b'\n');
            match &op.response {
                Some(Response::ResponseRange(range)) => {
                    for kv in &range.kvs {
                        self.key_value(out, kv, false);
                    }
                }
                Some(Response::ResponsePut(put)) => self.simple_put(put, out),
                Some(Response::ResponseDeleteRange(delete)) => self.simple_delete(delete, out),
                Some(Response::ResponseTxn(inner)) => self.simple_txn(inner, out),
                None => {}
            }
        }
    }

    pub(super) fn watch(self, watch: &pb::WatchResponse) -> Result<(), ExitError> {
        self.message(
            watch,
            || json::watch(watch, self.bytes),
            |lines| lines.watch(watch),
            |out| {
                for event in &watch.events {
                    out.extend(event.r#type().as_str_name().as_bytes());
                    out.push(b'\n');
                    for kv in event.prev_kv.iter().chain(&event.kv) {
                        self.key_value(out, kv, false);
                    }
                }
            },
        )
    }

    /// Prints a response that has nothing but a header.
    pub(super) fn done(
        self,
        message: &impl Message,
        header: Option<&pb::ResponseHeader>,
        line: &str,
    ) -> Result<(), ExitError> {
        self.message(
            message,
            || JsonObject::new().header("header", header).done(),
            |lines| lines.header(header),
            |out| out.extend(format!("{line}\n").into_bytes()),
        )
    }

    /// Prints a response for which etcd does not support `fields`.
    pub(super) fn without_fields(
        self,
        message: &impl Message,
        json: impl FnOnce() -> String,
        simple: impl FnOnce() -> String,
    ) -> Result<(), ExitError> {
        match self.format {
            OutputFormat::Fields => Err(ExitError::feature(NO_FIELDS)),
            _ => self.message(message, json, |_| {}, |out| out.extend(simple().into_bytes())),
        }
    }

    /// Prints a response that has its own text in each format but `table`. `message` is its
    /// protobuf encoding, if etcd prints one.
    pub(super) fn forms(
        self,
        message: Option<Vec<u8>>,
        simple: impl FnOnce() -> String,
        json: impl FnOnce() -> String,
        fields: impl FnOnce(&mut FieldLines),
    ) -> Result<(), ExitError> {
        match self.format {
            OutputFormat::Simple => print(simple().as_bytes()),
            OutputFormat::Json => print((json() + "\n").as_bytes()),
            OutputFormat::Fields => {
                let mut lines = FieldLines::new(self.hex);
                fields(&mut lines);
                print(lines.text.as_bytes())
            }
            OutputFormat::Protobuf => {
                print(&message.ok_or_else(|| ExitError::feature(NO_PROTOBUF))?)
            }
            OutputFormat::Table => Err(ExitError::feature(NO_TABLE)),
        }
    }
}
