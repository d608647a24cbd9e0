//! The responses of `RangeStream`: a range in several messages, all at the same revision.

use super::ServiceContext;
use super::kv::read_range_at;
use super::pieces::{Outlined, Pieces};
use crate::admission::{Account, KeptView};
use crate::telemetry::metrics::InProgress;
use futures_util::stream::{self, Stream};
use keel_core::command::{Range, SortTarget};
use keel_core::store::mvcc::Outline;
use keel_core::{Keys, View};
use keel_wire::messages::refusal;
use keel_wire::messages::wire::etcdserverpb as pb;
use tonic::Status;

/// The keys in the first response of a stream.
const FIRST_KEYS: i64 = 10;

/// A stream in progress.
pub(super) struct RangeStream {
    context: ServiceContext,
    account: Account,
    view: KeptView,
    header: Option<pb::ResponseHeader>,
    /// It names its revision, since the view may be a later one.
    range: Range,
    /// The keys that are left; `None` after the last response.
    rest: Option<Keys>,
    /// The number of keys in the next response.
    keys: i64,
    sent: i64,
    /// Counts the stream as a reader of its state.
    _reading: InProgress,
}

impl RangeStream {
    pub(super) fn new(
        context: ServiceContext,
        account: Account,
        view: View,
        range: Range,
    ) -> RangeStream {
        let (rest, _reading) = (Some(range.keys.clone()), context.metrics.long_read());
        let current = view.kv.revision();
        let revision = match range.revision {
            ..=0 => current,
            // It stays in the future.
            revision if revision > current => i64::MAX,
            revision => revision,
        };
        let (header, range) = (context.header_at(&view, current), Range { revision, ..range });
        let view = account.keep(view.kv);
        RangeStream {
            context,
            account,
            view,
            header,
            range,
            rest,
            keys: FIRST_KEYS,
            sent: 0,
            _reading,
        }
    }

    pub(super) fn into_messages(self) -> impl Stream<Item = Result<Pieces, Status>> {
        stream::unfold(self, |mut stream| async move {
            let rest = stream.rest.take()?;
            let begun = stream.context.info.timing.now();
            let response = stream.read(rest).await;
            // As in etcd, each response counts as a range.
            stream.context.metrics.range(response.is_ok(), stream.context.info.timing.since(begun));
            let wrap = |response| pb::RangeStreamResponse { range_response: Some(response) };
            let pieces = response.and_then(|response| {
                response.map(wrap).into_pieces(&stream.account, &stream.context.handle.latest().kv)
            });
            Some((pieces, stream))
        })
    }

    async fn read(&mut self, rest: Keys) -> Result<Outlined<pb::RangeResponse>, Status> {
        // Sorting needs all keys at once.
        if self.range.count_only || self.range.target != SortTarget::Key {
            return self.read_whole(&self.range).await;
        }
        let left = if self.range.limit > 0 { self.range.limit - self.sent } else { i64::MAX };
        let page = Range { keys: rest, limit: self.keys.min(left), ..self.range.clone() };
        let (found, memory) =
            self.account.read(self.view.get()?, |kv, _| kv.outline_page(page.clone())).await?;
        let (list, more) = found.map_err(refusal::status)?;
        self.adapt(list.encoded_len());
        self.sent += i64::try_from(list.len()).unwrap_or(i64::MAX);
        let mut response = pb::RangeResponse::default();
        match list.last_key() {
            Some(last) if page.limit < left => self.rest = Some(keys_after(page.keys, last)),
            _ => {
                response.header = self.header;
                response.more = more;
                response.count = if more { self.count().await? } else { self.sent };
            }
        }
        Ok(Outlined::of((Outline { reply: response, lists: vec![list] }, memory), |response| {
            response
        }))
    }

    async fn count(&self) -> Result<i64, Status> {
        let range = Range { count_only: true, ..self.range.clone() };
        Ok(self.read_whole(&range).await?.message.count)
    }

    async fn read_whole(&self, range: &Range) -> Result<Outlined<pb::RangeResponse>, Status> {
        let view = View { kv: self.view.get()?, ..self.context.handle.latest() };
        read_range_at(&self.account, view.into(), self.header, range).await
    }

    /// Doubles the number of keys after a small response, and halves it after a large one.
    fn adapt(&mut self, bytes: u64) {
        let aim = self.context.info.request_bytes as u64;
        if bytes < aim / 2 {
            self.keys = self.keys.saturating_mul(2);
        } else if bytes > aim.saturating_mul(2) {
            self.keys = (self.keys / 2).max(1);
        }
    }
}

/// The keys of a range that follow one of them.
fn keys_after(keys: Keys, last: &[u8]) -> Keys {
    let from = [last, &[0]].concat().into();
    match keys {
        Keys::Span { to, .. } | Keys::One(to) => Keys::Span { from, to },
        Keys::From(_) | Keys::All => Keys::From(from),
    }
}
