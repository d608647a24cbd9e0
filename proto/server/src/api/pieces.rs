//! Sends a large response in pieces, each encoded when the client has taken the one
//! before. So it costs the memory of one piece, and no long step.

use super::ENCODING;
use super::event_source::EventFields;
use super::splice::Splice;
use super::version_source::VersionSource;
use crate::admission::{Account, Charge, Grant, KeptView, OutputKind};
use crate::node::handle::Handle;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::stream::{self, Stream, StreamExt};
use http::{HeaderMap, Response};
use http_body::{Body as _, Frame};
use http_body_util::StreamBody;
use keel_core::store::mvcc::{DetachedList, KvView, Outline, RecordList};
use keel_transport::frequent::PREFIX;
use keel_wire::messages::wire::{Stored, etcdserverpb as pb};
use pb::response_op::Response as OpResponse;
use prost::Message;
use prost::encoding::{WireType, bytes as bytes_field, encode_key, encode_varint};
use std::collections::VecDeque;
use std::io::Write;
use std::mem::take;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::vec::IntoIter;
use tonic::body::Body;
use tonic::{Request, Status};

/// The size of a piece, and of the largest response that is encoded at once.
pub(super) const PIECE_BYTES: usize = crate::admission::PIECE_BYTES;

/// The size of a piece while its connection is short of memory. Each response that is not read keeps one.
const SMALL_PIECE_BYTES: usize = 4 * 1024;

/// The memory of a compression in progress.
const ENCODER_BYTES: usize = 384 * 1024;

/// The largest message, as in etcd.
const MESSAGE_MAX: u64 = i32::MAX as u64;

/// A response whose records may still be in a view.
#[derive(Debug)]
pub(super) struct Outlined<T> {
    pub(super) message: T,
    /// The records of its ranges and deletions, in their order; none if the message has them.
    pub(super) lists: Vec<RecordList>,
    /// What the lists take.
    memory: Option<Grant>,
}

/// A message with records.
pub(super) trait WithRecords: Message + Default {
    /// Passes on the records of each range and each deletion.
    fn each_list(&mut self, each: &mut dyn FnMut(&mut Vec<Stored>));

    /// Its encoding, with these records in place of its own if there are any.
    fn encoding(self, lists: &mut IntoIter<RecordList>) -> Encoding;
}

/// What is left to send of a message.
#[derive(Debug, Default)]
pub(super) struct Encoding {
    parts: VecDeque<Part>,
    len: u64,
}

#[derive(Debug)]
enum Part {
    /// Fields without records.
    Fields(Vec<u8>),
    /// Bytes that are a piece as they are.
    Piece(Bytes),
    /// The records of a field with this number.
    Records(u8, RecordList),
    /// The same, from a view that other responses share.
    Detached(u8, DetachedList, KeptView),
    /// The events of a watch response.
    Events(Box<EventFields>),
    /// An encoded key-value.
    Version(Box<VersionSource>),
    /// The items of a repeated field with this number.
    Keys(u32, IntoIter<Bytes>),
}

/// A message with its prefix, which is being sent.
#[derive(Debug)]
pub(super) struct Pieces {
    encoding: Encoding,
    account: Account,
    kind: OutputKind,
    compression: WhenCompressed,
    memory: Option<Charge>,
    /// What its lists take.
    _grant: Option<Grant>,
}

/// What becomes of a message if its call is compressed. Its length comes first, so all of it has to be
/// in memory then. Without room for that it is sent as it is, which gRPC allows for any message. It is never
/// refused: it may be the response to a write that was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WhenCompressed {
    /// It counts for the connection.
    Charge,
    /// It takes the place of events that count for the connection already.
    Replace,
    /// It is always sent as it is.
    Skip,
}

/// The messages of a response.
type Messages = Pin<Box<dyn Stream<Item = Result<Pieces, Status>> + Send>>;

/// Takes a large response past tonic, which would encode all of it at once. It is an extension of the
/// request. A unary method that fills it returns an empty message; for other streams see [`Splice`].
#[derive(Clone, Default)]
pub(super) struct LargeResponse(Arc<Mutex<Option<Messages>>>);

impl<T> Outlined<T> {
    /// A response that has its records.
    pub(super) fn whole(message: T) -> Outlined<T> {
        Outlined { message, lists: Vec::new(), memory: None }
    }

    /// A response that has its list, and the memory for that.
    pub(super) fn held((message, memory): (T, Grant)) -> Outlined<T> {
        Outlined { message, lists: Vec::new(), memory: Some(memory) }
    }

    /// A response from the result of work in steps.
    pub(super) fn of<R>(
        (outline, memory): (Outline<R>, Grant),
        message: impl FnOnce(R) -> T,
    ) -> Outlined<T> {
        Outlined { message: message(outline.reply), lists: outline.lists, memory: Some(memory) }
    }

    /// The same with another message, which has the same ranges and deletions.
    pub(super) fn map<U>(self, convert: impl FnOnce(T) -> U) -> Outlined<U> {
        Outlined { message: convert(self.message), lists: self.lists, memory: self.memory }
    }

    /// The size of the records that the message lacks.
    pub(super) fn listed_bytes(&self) -> usize {
        let bytes: u64 = self.lists.iter().map(RecordList::encoded_len).sum();
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }
}

impl<T: WithRecords> Outlined<T> {
    /// The size of the message, if it is encoded at once.
    pub(super) fn small_len(&self) -> Option<usize> {
        self.lists.is_empty().then(|| self.message.encoded_len()).filter(|len| *len <= PIECE_BYTES)
    }

    /// `latest` is a view that is not older than the response.
    pub(super) fn into_pieces(self, account: &Account, latest: &KvView) -> Result<Pieces, Status> {
        let mut encoding = self.message.encoding(&mut self.lists.into_iter());
        let mut kept = 0;
        let parts = encoding.parts.into_iter().map(|part| part.detach(account, latest, &mut kept));
        encoding.parts = parts.collect();
        let kept = Some(account.charge(usize::try_from(kept).unwrap_or(usize::MAX)));
        Ok(Pieces { _grant: self.memory, ..Pieces::new(encoding, false, account, kept)? })
    }

    /// The message for tonic: an empty one if `large` takes the response. A call of another service has
    /// no such extension, and asks for few records. It gets copies, since it may wait with them for a lock.
    pub(super) fn for_tonic(
        mut self,
        large: Option<LargeResponse>,
        account: &Account,
        handle: &Handle,
    ) -> Result<T, Status> {
        let is_inner = large.is_none();
        if let Some(large) = large.filter(|_| self.small_len().is_none()) {
            large.send(stream::iter([Ok(self.into_pieces(account, &handle.latest().kv)?)]));
            return Ok(T::default());
        }
        let mut lists = self.lists.into_iter();
        self.message.each_list(&mut |records| {
            records.extend(lists.next().into_iter().flat_map(RecordList::into_records).map(Stored));
            if is_inner {
                records.iter_mut().for_each(|it| it.0 = Bytes::copy_from_slice(&it.0));
            }
        });
        Ok(self.message)
    }
}

impl LargeResponse {
    pub(super) fn of<T>(request: &Request<T>) -> Option<LargeResponse> {
        request.extensions().get().cloned()
    }

    pub(super) fn send(
        &self,
        messages: impl Stream<Item = Result<Pieces, Status>> + Send + 'static,
    ) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::pin(messages));
    }

    /// Replaces the body of tonic's response, if the method has sent its messages here.
    pub(super) fn complete(self, response: Response<Body>) -> Response<Body> {
        match self.take_body(response.headers().contains_key(ENCODING)) {
            Some(body) => response.map(|_| body),
            None => response,
        }
    }

    /// Lets the stream of a response send some of its messages here, between those that tonic encodes.
    pub(super) fn splice(self, response: Response<Body>) -> Response<Body> {
        let is_compressed = response.headers().contains_key(ENCODING);
        match response.body().is_end_stream() {
            true => response,
            false => response.map(|small| Body::new(Splice::new(small, self, is_compressed))),
        }
    }

    /// Whether messages wait here.
    pub(super) fn is_filled(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// The messages that wait here, and then trailers.
    pub(super) fn take_body(&self, is_compressed: bool) -> Option<Body> {
        let messages = self.0.lock().unwrap_or_else(PoisonError::into_inner).take()?;
        Some(match is_compressed {
            true => body(Box::pin(messages.then(async |it| it?.compressed().await))),
            false => body(messages),
        })
    }
}

/// The pieces of some messages, and then the trailers.
fn body(messages: Messages) -> Body {
    let frames = stream::unfold(Some((messages, None::<Pieces>)), |state| async move {
        let (mut messages, mut current) = state?;
        let status = loop {
            if let Some(pieces) = &mut current {
                match pieces.next().await {
                    Ok(Some(piece)) => {
                        return Some((Ok(Frame::data(piece)), Some((messages, current))));
                    }
                    Ok(None) => {}
                    // No trailers may follow a part of a message.
                    Err(status) => return Some((Err(status), None)),
                }
            }
            drop(current.take());
            match messages.next().await {
                Some(Ok(next)) => current = Some(next),
                Some(Err(status)) => break status,
                None => break Status::ok(""),
            }
        };
        let mut trailers = HeaderMap::new();
        Some((status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)), None))
    });
    Body::new(StreamBody::new(frames))
}

impl Pieces {
    fn new(
        mut encoding: Encoding,
        is_compressed: bool,
        account: &Account,
        memory: Option<Charge>,
    ) -> Result<Pieces, Status> {
        let len = encoding.len;
        if len > MESSAGE_MAX {
            let why = format!("trying to send message larger than max ({len} vs. {MESSAGE_MAX})");
            return Err(Status::resource_exhausted(why));
        }
        let prefix = [&[u8::from(is_compressed)], &(len as u32).to_be_bytes()[..]].concat();
        encoding.parts.push_front(Part::Fields(prefix));
        let (account, compression) = (account.clone(), WhenCompressed::Charge);
        Ok(Pieces {
            encoding,
            account,
            kind: OutputKind::Stored,
            compression,
            memory,
            _grant: None,
        })
    }

    /// A watch response, of which `fields` has all but the events. `memory` is what they take, if they
    /// are not in the history.
    pub(super) fn of_events(
        fields: &pb::WatchResponse,
        events: EventFields,
        account: &Account,
        memory: Option<Charge>,
    ) -> Result<Pieces, Status> {
        let mut encoding = Encoding::of(fields);
        encoding.len += events.left() as u64;
        encoding.parts.push_back(Part::Events(Box::new(events)));
        let (compression, kind) = match memory {
            Some(_) => (WhenCompressed::Replace, OutputKind::Live),
            None => (WhenCompressed::Skip, OutputKind::Stored),
        };
        let pieces = Pieces::new(encoding, false, account, memory)?;
        Ok(Pieces { compression, kind, ..pieces })
    }

    /// A message whose last field is a version.
    pub(super) fn of_version(
        fields: &impl Message,
        (number, version): (u32, VersionSource),
        account: &Account,
    ) -> Result<Pieces, Status> {
        let len = version.left() as u64;
        let version = Encoding { parts: [Part::Version(Box::new(version))].into(), len };
        let pieces =
            Pieces::new(Encoding::of(fields).message(number, version), false, account, None)?;
        Ok(Pieces { compression: WhenCompressed::Skip, ..pieces })
    }

    pub(super) fn into_body(self) -> Body {
        body(Box::pin(stream::iter([Ok(self)])))
    }

    /// The next piece, which is not empty; `None` after the last one.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        while !self.encoding.parts.is_empty() {
            self.account.take_output_piece(self.kind).await;
            let has_room = self.account.has_room_to_keep(PIECE_BYTES);
            let piece =
                self.encoding.next_piece(if has_room { PIECE_BYTES } else { SMALL_PIECE_BYTES })?;
            self.account.count_output_piece(self.kind, piece.len());
            if !piece.is_empty() {
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }

    /// The message for a call that is compressed.
    async fn compressed(mut self) -> Result<Pieces, Status> {
        let needed = match self.compression {
            // Values may not shrink at all.
            WhenCompressed::Charge => ENCODER_BYTES + self.encoding.len as usize,
            WhenCompressed::Replace => ENCODER_BYTES,
            WhenCompressed::Skip => return Ok(self),
        };
        if !self.account.has_room_to_keep(needed) {
            return Ok(self);
        }
        let mut memory = self.account.charge(needed);
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let mut skipped = PREFIX;
        while let Some(piece) = self.next().await? {
            for part in piece[take(&mut skipped)..].chunks(PIECE_BYTES) {
                self.account.turn().await;
                encoder.write_all(part)?;
            }
        }
        let mut bytes = encoder.finish()?;
        bytes.shrink_to_fit();
        memory.set(bytes.len().min(needed));
        let encoding = Encoding::in_pieces(bytes.into());
        let memory = match self.compression {
            WhenCompressed::Replace => take(&mut self.memory),
            WhenCompressed::Charge | WhenCompressed::Skip => Some(memory),
        };
        Pieces::new(encoding, true, &self.account, memory)
    }
}

impl Part {
    /// Makes records keep no memory while the client does not read, and adds up the bytes of those that do.
    fn detach(self, account: &Account, latest: &KvView, kept: &mut u64) -> Part {
        let Part::Records(number, list) = self else { return self };
        match list.located_in(latest).detach() {
            Ok((list, view)) => Part::Detached(number, list, account.keep(view)),
            Err(list) => {
                *kept += list.encoded_len();
                Part::Records(number, list)
            }
        }
    }
}

impl Encoding {
    fn of(fields: &impl Message) -> Encoding {
        Encoding::default().fields(fields.encode_to_vec())
    }

    fn in_pieces(bytes: Bytes) -> Encoding {
        let pieces = bytes.chunks(PIECE_BYTES).map(|piece| Part::Piece(bytes.slice_ref(piece)));
        Encoding { parts: pieces.collect(), len: bytes.len() as u64 }
    }

    fn fields(mut self, bytes: Vec<u8>) -> Encoding {
        self.len += bytes.len() as u64;
        match self.parts.back_mut() {
            Some(Part::Fields(last)) if last.len() < PIECE_BYTES => last.extend(bytes),
            _ => self.parts.push_back(Part::Fields(bytes)),
        }
        self
    }

    /// Appends the next list, or else the message's own records.
    fn records(mut self, number: u8, list: Option<RecordList>, own: Vec<Stored>) -> Encoding {
        let list = list.unwrap_or_else(|| RecordList::of(own.into_iter().map(|it| it.0).collect()));
        if !list.is_empty() {
            self.len += list.encoded_len();
            self.parts.push_back(Part::Records(number, list));
        }
        self
    }

    fn message(self, number: u32, mut inner: Encoding) -> Encoding {
        let mut front = Vec::new();
        encode_key(number, WireType::LengthDelimited, &mut front);
        encode_varint(inner.len, &mut front);
        let mut all = self.fields(front);
        all.len += inner.len;
        all.parts.append(&mut inner.parts);
        all
    }

    /// Encodes about so many bytes, or what one step of a list yields.
    fn next_piece(&mut self, enough: usize) -> Result<Bytes, Status> {
        let mut out = Vec::new();
        while out.len() < enough {
            match self.parts.pop_front() {
                None => break,
                Some(Part::Fields(bytes)) => out.extend(bytes),
                Some(Part::Piece(piece)) if out.is_empty() => return Ok(piece),
                Some(Part::Piece(piece)) => {
                    self.parts.push_front(Part::Piece(piece));
                    break;
                }
                Some(Part::Records(number, mut list)) => {
                    reserve_piece(&mut out, list.encoded_len(), enough);
                    let large = list.encode(number, &mut out, enough);
                    if !list.is_empty() {
                        self.parts.push_front(Part::Records(number, list));
                    }
                    self.put_first(large);
                    break;
                }
                Some(Part::Detached(number, mut list, view)) => {
                    reserve_piece(&mut out, list.encoded_len(), enough);
                    let large = list.encode(&view.get()?, number, &mut out, enough);
                    if !list.is_empty() {
                        self.parts.push_front(Part::Detached(number, list, view));
                    }
                    self.put_first(large);
                    break;
                }
                Some(Part::Keys(number, mut keys)) => {
                    if let Some(key) = keys.next() {
                        bytes_field::encode(number, &key, &mut out);
                        self.parts.push_front(Part::Keys(number, keys));
                    }
                }
                Some(Part::Events(mut events)) => {
                    let room = enough - out.len();
                    events.encode(&mut out, room)?;
                    if events.left() > 0 {
                        self.parts.push_front(Part::Events(events));
                    }
                    break;
                }
                Some(Part::Version(mut version)) => {
                    let room = enough - out.len();
                    version.encode(&mut out, room)?;
                    if version.left() > 0 {
                        self.parts.push_front(Part::Version(version));
                    }
                    break;
                }
            }
        }
        Ok(out.into())
    }

    fn put_first(&mut self, piece: Option<Bytes>) {
        if let Some(piece) = piece {
            self.parts.push_front(Part::Piece(piece));
        }
    }
}

/// Makes room for the next piece of a list with so many bytes.
fn reserve_piece(out: &mut Vec<u8>, list_bytes: u64, enough: usize) {
    out.reserve(usize::try_from(list_bytes).unwrap_or(usize::MAX).min(enough * 3 / 2));
}

impl WithRecords for pb::RangeResponse {
    fn each_list(&mut self, each: &mut dyn FnMut(&mut Vec<Stored>)) {
        each(&mut self.kvs);
    }

    fn encoding(mut self, lists: &mut IntoIter<RecordList>) -> Encoding {
        let front = pb::RangeResponse { header: self.header.take(), ..Default::default() };
        Encoding::of(&front)
            .records(2, lists.next(), take(&mut self.kvs))
            .fields(self.encode_to_vec())
    }
}

impl WithRecords for pb::RangeStreamResponse {
    fn each_list(&mut self, each: &mut dyn FnMut(&mut Vec<Stored>)) {
        self.range_response.get_or_insert_default().each_list(each);
    }

    fn encoding(self, lists: &mut IntoIter<RecordList>) -> Encoding {
        Encoding::default().message(1, self.range_response.unwrap_or_default().encoding(lists))
    }
}

impl WithRecords for pb::PutResponse {
    fn each_list(&mut self, _: &mut dyn FnMut(&mut Vec<Stored>)) {}

    fn encoding(mut self, _: &mut IntoIter<RecordList>) -> Encoding {
        let prev = self.prev_kv.take();
        Encoding::of(&self).records(2, None, Vec::from_iter(prev))
    }
}

impl WithRecords for pb::DeleteRangeResponse {
    fn each_list(&mut self, each: &mut dyn FnMut(&mut Vec<Stored>)) {
        each(&mut self.prev_kvs);
    }

    fn encoding(mut self, lists: &mut IntoIter<RecordList>) -> Encoding {
        let prevs = take(&mut self.prev_kvs);
        Encoding::of(&self).records(3, lists.next(), prevs)
    }
}

impl WithRecords for pb::LeaseTimeToLiveResponse {
    fn each_list(&mut self, _: &mut dyn FnMut(&mut Vec<Stored>)) {}

    fn encoding(mut self, _: &mut IntoIter<RecordList>) -> Encoding {
        let len = self.encoded_len() as u64;
        let keys = Part::Keys(5, take(&mut self.keys).into_iter());
        Encoding { parts: [Part::Fields(self.encode_to_vec()), keys].into(), len }
    }
}

impl WithRecords for pb::LeaseLeasesResponse {
    fn each_list(&mut self, _: &mut dyn FnMut(&mut Vec<Stored>)) {}

    fn encoding(self, _: &mut IntoIter<RecordList>) -> Encoding {
        Encoding::in_pieces(self.encode_to_vec().into())
    }
}

impl WithRecords for pb::TxnResponse {
    fn each_list(&mut self, each: &mut dyn FnMut(&mut Vec<Stored>)) {
        for op in &mut self.responses {
            match &mut op.response {
                Some(OpResponse::ResponseRange(range)) => range.each_list(each),
                Some(OpResponse::ResponseDeleteRange(delete)) => delete.each_list(each),
                Some(OpResponse::ResponseTxn(txn)) => txn.each_list(each),
                Some(OpResponse::ResponsePut(_)) | None => {}
            }
        }
    }

    fn encoding(mut self, lists: &mut IntoIter<RecordList>) -> Encoding {
        let ops = take(&mut self.responses).into_iter().filter_map(|op| op.response);
        ops.fold(Encoding::of(&self), |txn, op| {
            let (number, response) = match op {
                OpResponse::ResponseRange(range) => (1, range.encoding(lists)),
                OpResponse::ResponsePut(put) => (2, put.encoding(lists)),
                OpResponse::ResponseDeleteRange(delete) => (3, delete.encoding(lists)),
                OpResponse::ResponseTxn(inner) => (4, inner.encoding(lists)),
            };
            txn.message(3, Encoding::default().message(number, response))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::Admission;
    use keel_core::basics::Rng;
    use keel_host::fixed::now;
    use std::pin::pin;

    #[test]
    fn the_pieces_of_a_response_are_the_bytes_of_the_whole() {
        let header = Some(pb::ResponseHeader { revision: 7, ..Default::default() });
        let records =
            |sizes: &[usize]| sizes.iter().map(|size| Stored(vec![9; *size].into())).collect();
        let op = |response| pb::ResponseOp { response: Some(response) };
        let range = |kvs| {
            OpResponse::ResponseRange(pb::RangeResponse { header, kvs, more: true, count: 3 })
        };
        let delete = pb::DeleteRangeResponse { header, deleted: 2, prev_kvs: records(&[127, 128]) };
        let put = pb::PutResponse { header, prev_kv: Some(Stored(vec![1; 70_000].into())) };
        let inner = vec![op(range(records(&[300; 500]))), op(OpResponse::ResponsePut(put))];
        let responses = vec![
            op(range(records(&[5, 100_000, 16_383, 16_384, 5]))),
            op(range(Vec::new())),
            op(OpResponse::ResponseTxn(pb::TxnResponse {
                header,
                succeeded: false,
                responses: inner,
            })),
            op(OpResponse::ResponseDeleteRange(delete)),
        ];
        let txn = pb::TxnResponse { header, succeeded: true, responses };
        let (whole, mut encoding) =
            (txn.encode_to_vec(), txn.encoding(&mut Vec::new().into_iter()));
        assert_eq!(encoding.len, whole.len() as u64);
        let mut sent = Vec::new();
        while !encoding.parts.is_empty() {
            sent.extend(encoding.next_piece(PIECE_BYTES).expect("it is in memory"));
        }
        assert!(sent == whole);
    }

    #[test]
    fn a_response_without_room_for_its_compression_is_sent_uncompressed() {
        let mut random = Rng::new(1);
        let value: Bytes = (0..50_000).flat_map(|_| random.next_u64().to_le_bytes()).collect();
        for (budget, is_compressed) in [(1 << 18, false), (1 << 20, false), (1 << 23, true)] {
            let account = Admission::new(budget, None).open("client:1");
            let prev_kvs = vec![Stored(value.clone())];
            let deleted =
                Outlined::whole(pb::DeleteRangeResponse { prev_kvs, ..Default::default() });
            let pieces =
                deleted.into_pieces(&account, &keel_core::store::mvcc::Store::new().view());
            let mut first = pin!(async { pieces?.compressed().await?.next().await });
            let first = (0..1000).find_map(|_| now(first.as_mut())).expect("it only yields");
            let first = first.expect("the deletion was applied").expect("it has a prefix");
            assert_eq!(first[0], u8::from(is_compressed), "with a budget of {budget}");
        }
    }

    #[test]
    fn a_message_beyond_2_gib_is_refused_as_by_etcd() {
        let kvs = vec![Stored(vec![0; 1 << 20].into()); 4096];
        let answer = Outlined::whole(pb::RangeResponse { kvs, ..Default::default() });
        let refused = answer
            .into_pieces(&Account::default(), &keel_core::store::mvcc::Store::new().view())
            .expect_err("it has 4 GiB");
        assert_eq!(
            refused.message(),
            "trying to send message larger than max (4294983680 vs. 2147483647)"
        );
    }
}
