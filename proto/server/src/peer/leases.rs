//! The leader's pages about leases. One of them takes many renewals in one request, which etcd does not have: eight
//! little-endian bytes for each.

/// That page.
pub(crate) const PATH: &str = "/keel/leases";
/// etcd's pages for one renewal, and for the remaining time of a lease.
pub(crate) const RENEWAL_PATH: &str = "/leases";
pub(crate) const LOOKUP_PATH: &str = "/leases/internal";
/// The maximum of leases in one request.
pub(crate) const LEASES_MAX: usize = 4096;

/// Encodes lease ids, or the TTL in seconds of each.
pub(crate) fn encode(numbers: impl Iterator<Item = i64>) -> Vec<u8> {
    numbers.flat_map(i64::to_le_bytes).collect()
}

/// Parses what [`encode`] writes.
pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<i64>> {
    let (numbers, rest) = bytes.as_chunks::<8>();
    rest.is_empty().then(|| numbers.iter().map(|&number| i64::from_le_bytes(number)).collect())
}
