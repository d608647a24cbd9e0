//! Compares the keys of a past state with those of the cluster, in order.

use crate::client::CtlClient;
use crate::key_pages::KeyPages;
use keel_tools::exit::ExitError;
use keel_tools::live_keys::LiveKeys;
use keel_wire::messages::pb::mvccpb::KeyValue;
use prost::Message;
use std::cmp::Ordering;
use std::mem::replace;

/// A key as it was then, and as it is now. It exists in at least one of the two.
#[derive(Default)]
pub(super) struct ComparedKey {
    pub(super) then: Option<KeyValue>,
    pub(super) now: Option<KeyValue>,
}

impl ComparedKey {
    pub(super) fn key(&self) -> &[u8] {
        self.then.as_ref().or(self.now.as_ref()).map_or(&[], |kv| &kv.key)
    }

    /// Whether the value is the same.
    pub(super) fn is_equal(&self) -> bool {
        matches!((&self.then, &self.now), (Some(then), Some(now)) if then.value == now.value)
    }

    /// Its size in memory, which is at least that in a transaction.
    pub(super) fn size(&self) -> usize {
        let sides = [&self.then, &self.now].into_iter().flatten();
        2 * self.key().len() + sides.map(|kv| kv.value.len() + 64).sum::<usize>()
    }
}

/// Goes through both sides at once.
pub(super) struct KeyComparison<'a> {
    past: LiveKeys<'a>,
    pages: KeyPages<'a>,
    page: std::vec::IntoIter<KeyValue>,
    /// The next key of each side.
    heads: ComparedKey,
}

impl<'a> KeyComparison<'a> {
    /// Begins with the first keys. `past` and `span`, a key and a range end, select the same ones.
    pub(super) async fn begin(
        past: LiveKeys<'a>,
        client: &'a CtlClient,
        span: (&[u8], &[u8]),
    ) -> Result<KeyComparison<'a>, ExitError> {
        let pages = KeyPages::current(client, span.0, span.1);
        let (page, heads) = (Vec::new().into_iter(), ComparedKey::default());
        let mut keys = KeyComparison { past, pages, page, heads };
        keys.heads = ComparedKey { then: keys.next_then()?, now: keys.next_now().await? };
        Ok(keys)
    }

    /// The next key that exists on either side.
    pub(super) async fn next(&mut self) -> Result<Option<ComparedKey>, ExitError> {
        let order = match (&self.heads.then, &self.heads.now) {
            (None, None) => return Ok(None),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(then), Some(now)) => then.key.cmp(&now.key),
        };
        let mut next = ComparedKey::default();
        if order.is_le() {
            let head = self.next_then()?;
            next.then = replace(&mut self.heads.then, head);
        }
        if order.is_ge() {
            let head = self.next_now().await?;
            next.now = replace(&mut self.heads.now, head);
        }
        Ok(Some(next))
    }

    fn next_then(&mut self) -> Result<Option<KeyValue>, ExitError> {
        let Some(record) = self.past.next_record()? else { return Ok(None) };
        let decoded = KeyValue::decode(record);
        decoded.map(Some).map_err(|error| ExitError::new(error.to_string()))
    }

    async fn next_now(&mut self) -> Result<Option<KeyValue>, ExitError> {
        loop {
            if let Some(kv) = self.page.next() {
                return Ok(Some(kv));
            }
            let Some(page) = self.pages.next_with_values().await? else { return Ok(None) };
            self.page = page.kvs.into_iter();
        }
    }
}
