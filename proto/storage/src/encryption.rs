//! Encryption of archives and snapshots in the format of age: who writes has public keys only, and the
//! `age` tool decrypts any object.

use crate::ArchiveStore;
use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, EncryptError, Encryptor, Identity, Recipient, pq, x25519};
use bytes::Bytes;
use keel_host::Failure;
use secrecy::{ExposeSecret, SecretSlice};
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use thiserror::Error;

/// The first bytes of all that is encrypted.
pub(crate) const ENCRYPTED_MAGIC: &[u8] = b"age-encryption.org/";
const PUBLIC_PREFIX: &str = "age1";
const SECRET_PREFIX: &str = "AGE-SECRET-KEY-";
/// Size limit of a file with keys, in bytes.
const KEY_FILE_MAX: usize = 1024 * 1024;

/// Whether bytes begin like encrypted ones.
#[must_use]
pub fn is_encrypted(bytes: &[u8]) -> bool {
    bytes.starts_with(ENCRYPTED_MAGIC)
}

/// The keys of an archive; by default none.
#[derive(Clone, Debug, Default)]
pub(crate) struct ArchiveKeys {
    recipients: Option<Recipients>,
    identities: Identities,
}

impl ArchiveKeys {
    /// An object as it is stored. An empty one hides nothing, and stays empty.
    pub(crate) fn encrypt(&self, plain: Bytes) -> Result<Bytes, Failure> {
        match &self.recipients {
            Some(recipients) if !plain.is_empty() => recipients.encrypt(&plain),
            _ => Ok(plain),
        }
    }
}

impl ArchiveStore {
    /// The same archive, whose new objects are encrypted.
    #[must_use]
    pub fn with_recipients(mut self, recipients: Recipients) -> ArchiveStore {
        self.keys.recipients = Some(recipients);
        self
    }

    /// Whether new objects are encrypted.
    #[must_use]
    pub fn encrypts(&self) -> bool {
        self.keys.recipients.is_some()
    }

    /// The same archive, with the secret keys for its objects.
    #[must_use]
    pub fn with_identities(mut self, identities: Identities) -> ArchiveStore {
        self.keys.identities = identities;
        self
    }

    /// The secret keys for what [`get`](ArchiveStore::get) returns, which is the stored form.
    #[must_use]
    pub fn identities(&self) -> &Identities {
        &self.keys.identities
    }
}

/// Public keys. The secret key of each one decrypts what is encrypted to them.
#[derive(Clone)]
pub struct Recipients(Arc<[Box<dyn Recipient + Send + Sync>]>);

impl Recipients {
    /// Parses a list with commas or lines. An item is a public key, or the path of a file with one on each line.
    ///
    /// # Errors
    ///
    /// What is wrong with an item, without any secret key that it holds.
    pub fn parse(list: &str) -> Result<Recipients, Failure> {
        let recipients = Recipients::with_files(list, |path| read_keys(path, recipient))?;
        recipients.encryptor()?;
        Ok(recipients)
    }

    /// What [`parse`](Recipients::parse) would refuse, whatever the named files contain.
    ///
    /// # Errors
    ///
    /// What is wrong with the keys in the list itself.
    pub fn check(list: &str) -> Result<(), Failure> {
        let mut has_files = false;
        let listed = Recipients::with_files(list, |_| {
            has_files = true;
            Ok(Vec::new())
        })?;
        if has_files && listed.0.is_empty() { Ok(()) } else { listed.encryptor().map(drop) }
    }

    fn with_files(
        list: &str,
        mut read: impl FnMut(&Path) -> Result<Vec<Box<dyn Recipient + Send + Sync>>, Failure>,
    ) -> Result<Recipients, Failure> {
        let mut keys = Vec::new();
        let lines = list.lines().filter(|line| !line.trim_start().starts_with('#'));
        let items =
            lines.flat_map(|line| line.split(',')).map(str::trim).filter(|item| !item.is_empty());
        for (nth, item) in items.enumerate() {
            if looks_like_key(item) && !Path::new(item).exists() {
                let refuse = |why| Failure::new(format!("key {} {why}", nth + 1));
                keys.push(recipient(item).map_err(refuse)?);
            } else {
                keys.extend(read(Path::new(item))?);
            }
        }
        Ok(Recipients(keys.into()))
    }

    fn encryptor(&self) -> Result<Encryptor, Failure> {
        let keys = self.0.iter().map(|key| key.as_ref() as &dyn Recipient);
        Encryptor::with_recipients(keys).map_err(|error| match error {
            EncryptError::MissingRecipients => Failure::new("no public key is named"),
            EncryptError::IncompatibleRecipients { .. } => {
                Failure::new("post-quantum keys (age1pq1...) cannot be mixed with others")
            }
            error => cannot_encrypt(error),
        })
    }

    /// Encrypts bytes.
    ///
    /// # Errors
    ///
    /// The library's error.
    pub(crate) fn encrypt(&self, plain: &[u8]) -> Result<Bytes, Failure> {
        // With room for the header and the tags, so that a large object is not copied.
        let output = Vec::with_capacity(plain.len() + plain.len() / 1024 + 2048 * self.0.len());
        let mut writer = self.encryptor()?.wrap_output(output).map_err(cannot_encrypt)?;
        writer.write_all(plain).map_err(cannot_encrypt)?;
        writer.finish().map(Bytes::from).map_err(cannot_encrypt)
    }

    /// Begins to encrypt bytes that come in pieces.
    ///
    /// # Errors
    ///
    /// The library's error.
    pub fn stream(&self) -> Result<EncryptedStream, Failure> {
        let (sender, output) = channel();
        let writer = self.encryptor()?.wrap_output(Outlet(sender)).map_err(cannot_encrypt)?;
        Ok(EncryptedStream { writer, output })
    }
}

impl fmt::Debug for Recipients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Recipients({})", self.0.len())
    }
}

fn cannot_encrypt(error: impl fmt::Display) -> Failure {
    Failure::new(format!("cannot encrypt: {error}"))
}

/// Encrypts bytes piece by piece.
pub struct EncryptedStream {
    writer: StreamWriter<Outlet>,
    output: Receiver<Vec<u8>>,
}

impl EncryptedStream {
    /// Takes the next piece, and returns the encrypted bytes that are ready, if any.
    ///
    /// # Errors
    ///
    /// The library's error.
    pub fn push(&mut self, plain: &[u8]) -> Result<Bytes, Failure> {
        self.writer.write_all(plain).map_err(cannot_encrypt)?;
        Ok(ready(&self.output))
    }

    /// The last bytes, without which the others count as cut short.
    ///
    /// # Errors
    ///
    /// The library's error.
    pub fn finish(self) -> Result<Bytes, Failure> {
        self.writer.finish().map_err(cannot_encrypt)?;
        Ok(ready(&self.output))
    }
}

fn ready(output: &Receiver<Vec<u8>>) -> Bytes {
    output.try_iter().collect::<Vec<_>>().concat().into()
}

/// Passes on what the library writes, since it keeps its writer until the end.
struct Outlet(Sender<Vec<u8>>);

impl Write for Outlet {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(bytes.to_vec()).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The flag by which the tools take files with secret keys.
const IDENTITY_FLAG: &str = "--identity";

/// Why bytes cannot be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{}", self.text(IDENTITY_FLAG))]
pub enum Undecryptable {
    /// No secret key was given.
    NoIdentity,
    /// None of the secret keys fits.
    WrongIdentity,
    /// They are of a later version of age.
    UnknownFormat,
    /// They are not what was encrypted.
    Damaged,
}

impl Undecryptable {
    fn text(self, flag: &str) -> String {
        match self {
            Undecryptable::NoIdentity => {
                format!("is encrypted: name the file with its secret key by {flag}")
            }
            Undecryptable::WrongIdentity => {
                format!("is encrypted to another key: add the file with that secret key by {flag}")
            }
            Undecryptable::UnknownFormat => {
                "is encrypted in a format that this program does not know".into()
            }
            Undecryptable::Damaged => {
                "is damaged: its encrypted bytes were changed or truncated".into()
            }
        }
    }
}

/// Secret keys; by default none.
#[derive(Clone, Default)]
pub struct Identities {
    keys: Arc<[Box<dyn Identity + Send + Sync>]>,
    /// The flag that names their files, unless it is [`IDENTITY_FLAG`].
    flag: Option<&'static str>,
}

impl Identities {
    /// Reads files as `age-keygen` writes them, each with any number of keys.
    ///
    /// # Errors
    ///
    /// What is wrong with a file, without its content.
    pub fn read(paths: &[PathBuf]) -> Result<Identities, Failure> {
        let mut keys = Vec::new();
        for path in paths.iter().filter(|path| !path.as_os_str().is_empty()) {
            if path.to_str().is_some_and(looks_like_key) && !path.exists() {
                return Err(Failure::new("name the file that holds the secret key, not a key"));
            }
            keys.extend(read_keys(path, identity)?);
        }
        Ok(Identities { keys: keys.into(), flag: None })
    }

    /// The same keys, for a program that takes their files by this flag.
    #[must_use]
    pub fn named_by(self, flag: &'static str) -> Identities {
        Identities { flag: Some(flag), ..self }
    }

    /// An error of these keys as the rest of a sentence, with the flag of this program.
    #[must_use]
    pub fn explain(&self, why: Undecryptable) -> String {
        why.text(self.flag.unwrap_or(IDENTITY_FLAG))
    }

    /// Begins to decrypt. A read fails where the bytes are damaged.
    ///
    /// # Errors
    ///
    /// Why the header cannot be decrypted.
    pub fn reader<R: BufRead>(&self, encrypted: R) -> Result<impl Read + use<R>, Undecryptable> {
        if self.keys.is_empty() {
            return Err(Undecryptable::NoIdentity);
        }
        let keys = self.keys.iter().map(|key| key.as_ref() as &dyn Identity);
        let reader = Decryptor::new_buffered(encrypted).and_then(|header| header.decrypt(keys));
        reader.map_err(|error| match error {
            DecryptError::NoMatchingKeys => Undecryptable::WrongIdentity,
            DecryptError::UnknownFormat => Undecryptable::UnknownFormat,
            _ => Undecryptable::Damaged,
        })
    }

    /// Decrypts bytes, if they are encrypted. That takes a thread of tokio's, since each object costs a
    /// key exchange.
    ///
    /// # Errors
    ///
    /// Why they cannot be decrypted.
    pub async fn decrypt(&self, bytes: Bytes) -> Result<Bytes, Undecryptable> {
        if !is_encrypted(&bytes) {
            return Ok(bytes);
        }
        let identities = self.clone();
        let decrypted = tokio::task::spawn_blocking(move || {
            let mut plain = Vec::with_capacity(bytes.len());
            let read = identities.reader(&bytes[..])?.read_to_end(&mut plain);
            read.map(|_| Bytes::from(plain)).map_err(|_| Undecryptable::Damaged)
        });
        decrypted.await.expect("decryption does not panic")
    }
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identities({})", self.keys.len())
    }
}

fn looks_like_key(text: &str) -> bool {
    let text = text.to_ascii_uppercase();
    text.starts_with(&PUBLIC_PREFIX.to_ascii_uppercase()) || text.contains(SECRET_PREFIX)
}

#[expect(deprecated, reason = "X25519 keys are what `age-keygen` makes by default")]
fn recipient(text: &str) -> Result<Box<dyn Recipient + Send + Sync>, &'static str> {
    if text.to_ascii_uppercase().contains(SECRET_PREFIX) {
        return Err("is a secret key: name its public key, which `age-keygen -y` prints");
    }
    let text = text.to_ascii_lowercase();
    match (text.parse::<x25519::Recipient>(), text.parse::<pq::Recipient>()) {
        (Ok(key), _) => Ok(Box::new(key)),
        (_, Ok(key)) => Ok(Box::new(key)),
        _ => Err("is not a public key as `age-keygen` prints it (age1...)"),
    }
}

fn identity(text: &str) -> Result<Box<dyn Identity + Send + Sync>, &'static str> {
    match (text.parse::<x25519::Identity>(), text.parse::<pq::Identity>()) {
        (Ok(key), _) => Ok(Box::new(key)),
        (_, Ok(key)) => Ok(Box::new(key)),
        _ if text.starts_with(PUBLIC_PREFIX) => Err("is a public key, which cannot decrypt"),
        _ => Err("is not a secret key as `age-keygen` writes it (AGE-SECRET-KEY-...)"),
    }
}

/// The keys in a file: one on each line that is neither empty nor a comment.
fn read_keys<K>(
    path: &Path,
    parse: fn(&str) -> Result<K, &'static str>,
) -> Result<Vec<K>, Failure> {
    let refuse = |why: &str| Failure::new(format!("{}: {why}", path.display()));
    let mut bytes = Vec::new();
    let limit = KEY_FILE_MAX as u64 + 1;
    let read = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes));
    let bytes = SecretSlice::from(bytes);
    if read.map_err(|error| refuse(&error.to_string()))? > KEY_FILE_MAX {
        return Err(refuse("it is larger than 1 MiB, too large for a key file"));
    }
    let bytes = bytes.expose_secret();
    if is_encrypted(bytes) || bytes.starts_with(b"-----BEGIN AGE") {
        return Err(refuse("it is encrypted itself: pass <(age --decrypt FILE) in its place"));
    }
    let text =
        keel_host::text::decode(bytes).exact().map_err(|error| refuse(&error.to_string()))?;
    let lines = text.lines().map(str::trim).zip(1..);
    let keys = lines
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
        .map(|(line, nth)| parse(line).map_err(|why| refuse(&format!("line {nth} {why}"))));
    match keys.collect::<Result<Vec<K>, Failure>>()? {
        keys if keys.is_empty() => Err(refuse("it holds no key")),
        keys => Ok(keys),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new public key and its secret key.
    fn pair() -> (String, String) {
        let key = pq::Identity::generate();
        (key.to_public().to_string(), key.to_string().expose_secret().to_owned())
    }

    fn identities(text: &str) -> Result<Identities, Failure> {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&file, text).expect("there is room");
        Identities::read(&[file.path().to_owned()])
    }

    #[tokio::test]
    async fn each_recipient_decrypts_and_a_wrong_key_is_no_damage() {
        let [one, two, other] = [(); 3].map(|()| pair());
        let recipients = Recipients::parse(&format!("{}, {},", one.0, two.0)).expect("two keys");
        let lines = Recipients::parse(&format!("# ours, theirs\n{}\r\n{}\n", one.0, two.0));
        assert_eq!(lines.expect("two keys").0.len(), 2);
        let plain = vec![7; 70_000];
        let mut stream = recipients.stream().expect("it begins");
        let mut pieces: Vec<_> =
            plain.chunks(30_000).map(|piece| stream.push(piece).expect("it goes on")).collect();
        pieces.push(stream.finish().expect("it ends"));
        for encrypted in [recipients.encrypt(&plain).expect("it works"), pieces.concat().into()] {
            for (_, secret) in [&one, &two] {
                let saved = format!("\u{feff}# created: today\r\n\r\n  {secret} \r\n");
                let keys = identities(&saved).expect("a key");
                assert_eq!(keys.decrypt(encrypted.clone()).await.expect("it fits"), plain);
                let cut = encrypted.slice(..encrypted.len() - 1);
                assert_eq!(keys.decrypt(cut).await, Err(Undecryptable::Damaged));
            }
            let wrong = identities(&other.1).expect("a key").decrypt(encrypted.clone()).await;
            assert_eq!(wrong, Err(Undecryptable::WrongIdentity));
            let none = Identities::default().decrypt(encrypted).await;
            assert_eq!(none, Err(Undecryptable::NoIdentity));
        }
    }

    #[test]
    fn a_mistake_is_named_and_no_secret_key_is_shown() {
        let (public, secret) = pair();
        for (error, part) in [
            (Recipients::parse(&secret).err(), "key 1 is a secret key"),
            (Recipients::parse(&format!("{public},{public}x")).err(), "key 2 is not a public key"),
            (Recipients::parse(" , ").err(), "no public key is named"),
            (Identities::read(&[secret.clone().into()]).err(), "name the file"),
            (identities(&format!("#\n{public}")).err(), "line 2 is a public key"),
            (identities(&secret[..secret.len() - 1]).err(), "line 1 is not a secret key"),
            (identities("# nothing\n").err(), "it holds no key"),
            (identities("age-encryption.org/v1\n").err(), "it is encrypted itself"),
        ] {
            let error = error.expect("it is wrong").to_string();
            assert!(error.contains(part) && !error.contains(&secret[20..40]), "{error}");
        }
    }

    #[test]
    fn an_error_names_the_flag_of_its_program() {
        let (tools, why) = (Identities::default(), Undecryptable::NoIdentity);
        assert!(tools.explain(why).ends_with("by --identity"));
        assert!(
            tools.named_by("--archive-identity").explain(why).ends_with("by --archive-identity")
        );
    }
}
