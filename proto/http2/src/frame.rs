//! The frames of HTTP/2: a header of nine bytes, then the payload.

/// What a client sends first.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The size of a frame's header: the payload's length (3 bytes), type, flags, stream (4).
const HEAD: usize = 9;

/// The largest payload that is accepted. A client may send more only if it is told so.
pub(super) const PAYLOAD_MAX: usize = 16 * 1024;

/// Types of frames.
pub(super) mod kind {
    pub(crate) const DATA: u8 = 0;
    pub(crate) const HEADERS: u8 = 1;
    pub(crate) const PRIORITY: u8 = 2;
    pub(crate) const RST_STREAM: u8 = 3;
    pub(crate) const SETTINGS: u8 = 4;
    pub(crate) const PUSH_PROMISE: u8 = 5;
    pub(crate) const PING: u8 = 6;
    pub(crate) const GOAWAY: u8 = 7;
    pub(crate) const WINDOW_UPDATE: u8 = 8;
    pub(crate) const CONTINUATION: u8 = 9;
}

/// Flags of frames.
pub(super) mod flag {
    pub(crate) const END_STREAM: u8 = 0x1;
    pub(crate) const ACK: u8 = 0x1;
    pub(crate) const END_HEADERS: u8 = 0x4;
    pub(crate) const PADDED: u8 = 0x8;
    pub(crate) const PRIORITY: u8 = 0x20;
}

/// Why a stream or a connection ends early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum ErrorCode {
    /// There is no error; what is still to come is not needed.
    No = 0,
    /// The other side has broken a rule that has no code of its own.
    Protocol = 1,
    /// This side has failed.
    Internal = 2,
    /// More data than the window allows.
    FlowControl = 3,
    /// A frame for a stream that has ended.
    StreamClosed = 5,
    /// A frame of a size that its type does not have.
    FrameSize = 6,
    /// The request was not processed, and may be sent again.
    RefusedStream = 7,
    /// Headers that cannot be decoded.
    Compression = 9,
    /// More work than any client needs.
    EnhanceYourCalm = 11,
}

/// A frame that has arrived completely.
#[derive(Clone, Copy, Debug)]
pub(super) struct Frame<'a> {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
    pub(super) payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Takes the next frame; `None` if its end has not arrived.
    pub(super) fn take(input: &mut &'a [u8]) -> Result<Option<Frame<'a>>, ErrorCode> {
        let Some((head, rest)) = input.split_first_chunk::<HEAD>() else { return Ok(None) };
        let [high, middle, low, kind, flags, stream @ ..] = *head;
        let len = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        if len > PAYLOAD_MAX {
            return Err(ErrorCode::FrameSize);
        }
        let Some((payload, rest)) = rest.split_at_checked(len) else { return Ok(None) };
        *input = rest;
        // The first bit is reserved.
        let stream = u32::from_be_bytes(stream) & 0x7fff_ffff;
        Ok(Some(Frame { kind, flags, stream, payload }))
    }

    pub(super) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// The payload without padding.
    pub(super) fn unpadded(&self) -> Result<&'a [u8], ErrorCode> {
        if !self.has(flag::PADDED) {
            return Ok(self.payload);
        }
        let (padding, rest) = self.payload.split_first().ok_or(ErrorCode::FrameSize)?;
        let len = rest.len().checked_sub(usize::from(*padding)).ok_or(ErrorCode::Protocol)?;
        Ok(&rest[..len])
    }

    /// The payload of a frame that always has the same size.
    pub(super) fn fixed<const N: usize>(&self) -> Result<[u8; N], ErrorCode> {
        self.payload.try_into().map_err(|_| ErrorCode::FrameSize)
    }
}

/// Writes a frame's header.
pub(super) fn begin(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, len: usize) {
    debug_assert!(len <= 0xff_ffff, "the caller cuts what is longer");
    let [_, high, middle, low] = (len as u32).to_be_bytes();
    let [a, b, c, d] = stream.to_be_bytes();
    out.extend_from_slice(&[high, middle, low, kind, flags, a, b, c, d]);
}

/// Writes a frame whose payload is a number.
pub(super) fn number(out: &mut Vec<u8>, kind: u8, stream: u32, number: u32) {
    begin(out, kind, 0, stream, 4);
    out.extend_from_slice(&number.to_be_bytes());
}

/// Writes a header block, which continues in further frames if it is too long for one.
pub(super) fn headers(out: &mut Vec<u8>, mut flags: u8, stream: u32, mut block: &[u8]) {
    let mut kind = kind::HEADERS;
    while block.len() > PAYLOAD_MAX {
        let (now, later) = block.split_at(PAYLOAD_MAX);
        begin(out, kind, flags, stream, now.len());
        out.extend_from_slice(now);
        (kind, flags, block) = (kind::CONTINUATION, 0, later);
    }
    begin(out, kind, flags | flag::END_HEADERS, stream, block.len());
    out.extend_from_slice(block);
}
