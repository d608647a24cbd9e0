//! Decodes HPACK's Huffman code (RFC 7541, appendix B). It is canonical: codes of one length follow
//! each other in the order of their symbols, and longer codes follow shorter ones. So the symbols
//! and the number of codes per length define it.

/// The number of codes of each length.
const COUNTS: [u8; 31] = [
    0, 0, 0, 0, 0, 10, 26, 32, 6, 0, 5, 3, 2, 6, 2, 3, 0, 0, 0, 3, 8, 13, 26, 29, 12, 4, 15, 19,
    29, 0, 4,
];

/// The symbols in the order of their codes. The last code marks the end of a text, and never occurs
/// in one.
#[rustfmt::skip]
const SYMBOLS: [u8; 256] = [
    48, 49, 50, 97, 99, 101, 105, 111, 115, 116, 32, 37, 45, 46, 47, 51,
    52, 53, 54, 55, 56, 57, 61, 65, 95, 98, 100, 102, 103, 104, 108, 109,
    110, 112, 114, 117, 58, 66, 67, 68, 69, 70, 71, 72, 73, 74, 75, 76,
    77, 78, 79, 80, 81, 82, 83, 84, 85, 86, 87, 89, 106, 107, 113, 118,
    119, 120, 121, 122, 38, 42, 44, 59, 88, 90, 33, 34, 40, 41, 63, 39,
    43, 124, 35, 62, 0, 36, 64, 91, 93, 126, 94, 125, 60, 96, 123, 92,
    195, 208, 128, 130, 131, 162, 184, 194, 224, 226, 153, 161, 167, 172, 176, 177,
    179, 209, 216, 217, 227, 229, 230, 129, 132, 133, 134, 136, 146, 154, 156, 160,
    163, 164, 169, 170, 173, 178, 181, 185, 186, 187, 189, 190, 196, 198, 228, 232,
    233, 1, 135, 137, 138, 139, 140, 141, 143, 147, 149, 150, 151, 152, 155, 157,
    158, 165, 166, 168, 174, 175, 180, 182, 183, 188, 191, 197, 231, 239, 9, 142,
    144, 145, 148, 159, 171, 206, 215, 225, 236, 237, 199, 207, 234, 235, 192, 193,
    200, 201, 202, 205, 210, 213, 218, 219, 238, 240, 242, 243, 255, 203, 204, 211,
    212, 214, 221, 222, 223, 241, 244, 245, 246, 247, 248, 250, 251, 252, 253, 254,
    2, 3, 4, 5, 6, 7, 8, 11, 12, 14, 15, 16, 17, 18, 19, 20,
    21, 23, 24, 25, 26, 27, 28, 29, 30, 31, 127, 220, 249, 10, 13, 22,
];

/// For each first byte the symbol whose code begins it, and that code's length; zero if it is longer
/// than a byte. Nearly all characters of headers have such short codes.
const SHORT: [(u8, u8); 256] = {
    let mut table = [(0, 0); 256];
    let (mut length, mut code, mut place) = (1, 0_usize, 0);
    while length <= 8 {
        code <<= 1;
        let mut left = COUNTS[length];
        while left > 0 {
            let first = code << (8 - length);
            let mut at = first;
            while at < first + (1 << (8 - length)) {
                table[at] = (SYMBOLS[place], length as u8);
                at += 1;
            }
            (code, place, left) = (code + 1, place + 1, left - 1);
        }
        length += 1;
    }
    table
};

/// Decodes a text; `None` if it is invalid.
pub(super) fn decode(coded: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(coded.len() * 8 / 5);
    let mut coded = coded.iter();
    // The last `count` bits of `bits` are not decoded yet.
    let (mut bits, mut count) = (0_u64, 0_u32);
    loop {
        while count <= 48
            && let Some(byte) = coded.next()
        {
            (bits, count) = (bits << 8 | u64::from(*byte), count + 8);
        }
        // The padding of the last byte is the beginning of the code that marks the end: only ones.
        let ahead = if count == 0 { u64::MAX } else { bits << (64 - count) | u64::MAX >> count };
        if count < 8 && ahead == u64::MAX {
            return Some(text);
        }
        let (symbol, length) = match SHORT[(ahead >> 56) as usize] {
            (_, 0) => long(ahead)?,
            short => short,
        };
        text.push(symbol);
        count = count.checked_sub(u32::from(length))?;
    }
}

/// The symbol of a code with more than eight bits, and the code's length.
fn long(ahead: u64) -> Option<(u8, u8)> {
    // The first code of the current length, and the index of its symbol.
    let (mut first, mut place) = (0, 0);
    for (length, count) in (0..).zip(COUNTS) {
        let (code, count) = ((ahead >> 32 >> (32 - length)) as usize, usize::from(count));
        if code - first < count {
            return Some((*SYMBOLS.get(place + code - first)?, length as u8));
        }
        (first, place) = ((first + count) << 1, place + count);
    }
    None
}
