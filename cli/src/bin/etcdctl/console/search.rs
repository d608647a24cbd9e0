//! Finds the keys whose names or values contain a text, in any letter case.

use crate::client::CtlClient;
use crate::key_pages::KeyPages;
use keel_tools::exit::ExitError;
use keel_tools::listing::base64;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// A response has so many keys at most, and comes after this time at the latest. The page asks for the rest,
/// so a search ends when nobody waits for it any more.
const FOUND_MAX: usize = 200;
const STEP: Duration = Duration::from_millis(500);
/// The number of keys that are read at once without their values.
const NAMES: i64 = 1000;

/// The keys with a prefix that match, from one on, and the key with which the search goes on.
pub(super) async fn keys(
    client: &CtlClient,
    prefix: &[u8],
    from: &[u8],
    text: &str,
    in_values: bool,
) -> Result<Value, ExitError> {
    let text = text.to_lowercase();
    let matches = |bytes: &[u8]| String::from_utf8_lossy(bytes).to_lowercase().contains(&text);
    let mut pages = KeyPages::new(client, prefix, "s", !in_values)?;
    pages.skip_to(from);
    let (mut found, mut searched, begun) = (Vec::new(), 0, Instant::now());
    loop {
        let page =
            if in_values { pages.next_with_values().await? } else { pages.next(NAMES).await? };
        let Some(page) = page else { return Ok(json!({ "keys": found, "searched": searched })) };
        let is_late = searched > 0 && begun.elapsed() > STEP;
        for kv in &page.kvs {
            if is_late || found.len() == FOUND_MAX {
                return Ok(json!({ "keys": found, "searched": searched, "next": base64(&kv.key) }));
            }
            searched += 1;
            if matches(&kv.key) || matches(&kv.value) {
                found.push(base64(&kv.key));
            }
        }
    }
}
