//! Secrets that can be recognized, and the search for them.

use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine};
use keel_testing::files;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use std::ops::Range;
use std::path::Path;

/// So much of a secret counts as a leak: a message may quote only a part.
const PART_BYTES: usize = 12;
/// A part of the secret number of a P-256 key in PKCS #8. The rest of that file is in its certificate, too.
const SECRET_IN_DER: Range<usize> = 39..63;

/// The secrets that a test has planted, and all that must be free of them.
#[derive(Default)]
pub(crate) struct Search {
    /// The kind of a secret, and a part of it.
    markers: Vec<(String, Vec<u8>)>,
    /// Where bytes were seen, and the bytes.
    seen: Vec<(String, Vec<u8>)>,
}

impl Search {
    /// Makes up a secret of this kind.
    pub(crate) fn plant(&mut self, kind: &str) -> String {
        let secret = format!("Zq{:02}xKw7Vm4Jr9Tb", self.markers.len());
        self.mark(kind, secret.as_bytes());
        secret
    }

    /// Looks out for a secret that a program or a library has made.
    pub(crate) fn mark(&mut self, kind: &str, secret: &[u8]) {
        self.markers.push((kind.to_owned(), secret[..PART_BYTES].to_vec()));
    }

    /// Looks out for the key in a PEM file, and for its text. Returns that text.
    pub(crate) fn mark_key(&mut self, kind: &str, path: &str) -> String {
        let key = PrivateKeyDer::from_pem_file(path).expect("the file has a key");
        let secret = &key.secret_der()[SECRET_IN_DER];
        let (pem, text) = (files::read_to_string(path), BASE64_STANDARD_NO_PAD.encode(secret));
        assert!(pem.contains(&text[..PART_BYTES]), "the marker lies within a line");
        self.mark(kind, secret);
        self.mark(kind, text.as_bytes());
        pem
    }

    /// Adds a log, a message or a page.
    pub(crate) fn add(&mut self, place: impl Into<String>, bytes: impl Into<Vec<u8>>) {
        self.seen.push((place.into(), bytes.into()));
    }

    /// Adds a file, or all files below a directory, with their names.
    pub(crate) fn add_files(&mut self, path: &Path) {
        if path.is_dir() {
            return files::list(path).iter().for_each(|inner| self.add_files(inner));
        }
        let mut bytes = files::read(path);
        // Files of logs are mostly empty.
        bytes.dedup_by(|byte, before| (*byte, *before) == (0, 0));
        self.add("a name", path.display().to_string());
        self.add(path.display().to_string(), bytes);
    }

    /// Each secret that was seen, in which form and where.
    pub(crate) fn leaks(&self) -> Vec<String> {
        let mut leaks = Vec::new();
        for (place, bytes) in &self.seen {
            let seen = as_latin1(bytes);
            for (kind, marker) in &self.markers {
                let found = forms(marker).into_iter().filter(|(_, text)| seen.contains(text));
                leaks.extend(found.map(|(form, _)| format!("{kind}, {form}, in {place}")));
            }
        }
        leaks.dedup();
        leaks
    }

    #[track_caller]
    pub(crate) fn assert_no_leak(&self) {
        let leaks = self.leaks();
        assert!(leaks.is_empty(), "\n{}", leaks.join("\n"));
    }
}

/// The ways in which a program may write bytes.
fn forms(marker: &[u8]) -> Vec<(&'static str, String)> {
    let each = |write: fn(&u8) -> String| Vec::from_iter(marker.iter().map(write));
    let (hex, decimal) = (each(|byte| format!("{byte:02x}")), each(u8::to_string));
    let mut forms = vec![("as it is", as_latin1(marker))];
    for gap in ["", " ", ":", ", "] {
        forms.extend([hex.join(gap), hex.join(gap).to_uppercase()].map(|text| ("in hex", text)));
    }
    forms.extend([" ", ",", ", "].map(|gap| ("in decimal", decimal.join(gap))));
    // Base64 depends on how many bytes come before.
    for groups in (0..3).map(|skipped| &marker[skipped..][..PART_BYTES - 3]) {
        let engines = [BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD];
        forms.extend(engines.map(|engine| ("in base64", engine.encode(groups))));
    }
    forms
}

/// Any bytes as text, which is quick to search.
fn as_latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

#[test]
fn a_secret_is_found_in_each_form() {
    let mut search = Search::default();
    let around = format!("a{}b", search.plant("a password")).into_bytes();
    search.add("text", around.clone());
    search.add("a dump", format!("{around:02X?}"));
    search.add("a list", format!("{around:?}"));
    search.add("a header", BASE64_STANDARD_NO_PAD.encode(&around));
    search.add("a clean line", "Zq00");
    let expected = [
        "a password, as it is, in text",
        "a password, in hex, in a dump",
        "a password, in decimal, in a list",
        "a password, in base64, in a header",
    ];
    assert_eq!(search.leaks(), expected);
}
