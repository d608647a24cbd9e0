//! Password hashes with bcrypt, as etcd stores them.
//!
//! One hash takes as much CPU time as thousands of requests, so none is computed on a thread that
//! serves clients.

use bcrypt::{HashParts, Version};
use keel_core::Refusal;
use keel_wire::messages::refusal;
use secrecy::{ExposeSecret, SecretString};
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::Status;

/// etcd's default cost.
pub const COST: u32 = 10;
/// The costs that bcrypt supports.
pub const COSTS: std::ops::RangeInclusive<u32> = 4..=31;
/// The bytes of a password that bcrypt uses.
pub(crate) const PASSWORD_BYTES_MAX: usize = 72;
/// The letters of a simple token's prefix.
const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
/// The length of that prefix.
const PREFIX: usize = 16;

/// What the runtime supplies for passwords.
#[derive(Clone, Copy, Debug)]
pub struct PasswordThreads {
    /// Runs a job on a background thread; an error if there is none for it.
    pub run: fn(Job) -> std::io::Result<()>,
    /// Random bytes that cannot be guessed.
    pub secret: fn() -> std::io::Result<[u8; 16]>,
    /// The time since 1970.
    pub date: fn() -> Duration,
}

/// A job that takes much CPU time.
pub type Job = Box<dyn FnOnce() + Send>;

/// Computes and verifies hashes.
#[derive(Clone, Copy, Debug)]
pub struct Passwords {
    cost: u32,
    threads: PasswordThreads,
}

impl Passwords {
    /// Hashes with this cost.
    #[must_use]
    pub fn new(cost: u32, aside: PasswordThreads) -> Passwords {
        Passwords { cost, threads: aside }
    }

    /// Hashes a new password.
    ///
    /// # Errors
    ///
    /// The password is longer than bcrypt supports, or the system has no free thread or no random
    /// bytes.
    pub(crate) async fn hash(&self, password: SecretString) -> Result<String, Status> {
        if password.expose_secret().len() > PASSWORD_BYTES_MAX {
            return Err(Status::unknown("bcrypt: password length exceeds 72 bytes"));
        }
        let (cost, salt) = (self.cost, self.secret()?);
        let hash = move || bcrypt::hash_with_salt(password.expose_secret(), cost, salt);
        let refused = |_| Status::unknown("bcrypt: the password cannot be hashed");
        let parts = self.run_on_thread(hash).await?.map_err(refused)?;
        Ok(parts.format_for_version(Version::TwoA))
    }

    /// The same, but an unchanged password keeps its hash, and with it the watches and tokens that depend on that.
    /// Playbooks set every password on every run. A hash of less than today's cost is replaced.
    pub(crate) async fn hash_unless_same(
        &self,
        password: SecretString,
        present: &[u8],
    ) -> Result<String, Status> {
        let text = String::from_utf8_lossy(present);
        let is_same = password.expose_secret().len() <= PASSWORD_BYTES_MAX
            && text.parse().is_ok_and(|it: HashParts| it.get_cost() >= self.cost)
            && self.matches_hash(password.clone(), present).await?;
        if is_same { Ok(text.into_owned()) } else { self.hash(password).await }
    }

    /// Whether a password belongs to a hash.
    pub(crate) async fn matches_hash(
        &self,
        password: SecretString,
        hash: &[u8],
    ) -> Result<bool, Status> {
        let Ok(hash) = String::from_utf8(hash.to_vec()) else { return Ok(false) };
        // An invalid hash belongs to no password.
        self.run_on_thread(move || bcrypt::verify(password.expose_secret(), &hash).unwrap_or(false))
            .await
    }

    /// The time since 1970.
    pub(crate) fn date(&self) -> Duration {
        (self.threads.date)()
    }

    /// A random prefix for a simple token.
    pub(crate) fn prefix(&self) -> Result<String, Status> {
        let mut letters = String::with_capacity(PREFIX);
        while letters.len() < PREFIX {
            // 208 is the largest multiple of 52 in a byte: values above would make some letters
            // more likely.
            let fair = self.secret()?.into_iter().filter(|byte| *byte < 208);
            letters.extend(fair.map(|byte| char::from(LETTERS[usize::from(byte % 52)])));
        }
        letters.truncate(PREFIX);
        Ok(letters)
    }

    fn secret(&self) -> Result<[u8; 16], Status> {
        (self.threads.secret)().map_err(|error| Status::unknown(error.to_string()))
    }

    /// Runs work that takes much CPU time on one of the threads.
    pub(crate) async fn run_on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let (done, answer) = oneshot::channel();
        let job = Box::new(move || {
            // The caller may have gone while the job was queued.
            if !done.is_closed() {
                drop(done.send(work()));
            }
        });
        let refused = |_| refusal::status(Refusal::TooManyRequests);
        (self.threads.run)(job).map_err(refused)?;
        answer.await.map_err(|_| Status::unknown("a password's thread has ended"))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    /// Runs jobs at once, and returns the same random bytes each time.
    pub(crate) const INLINE_THREADS: PasswordThreads = PasswordThreads {
        run: |job| {
            job();
            Ok(())
        },
        secret: || Ok(std::array::from_fn(|at| at as u8 * 15)),
        date: || Duration::from_secs(1_000_000),
    };

    pub(crate) fn now<T>(work: impl Future<Output = T>) -> T {
        match pin!(work).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(done) => done,
            Poll::Pending => panic!("it is done at once"),
        }
    }

    #[test]
    fn a_password_fits_its_hash_and_no_other_does() {
        let passwords = Passwords::new(4, INLINE_THREADS);
        let hash = now(passwords.hash("open".into())).expect("a hash");
        assert!(hash.starts_with("$2a$04$"), "{hash}");
        assert_eq!(now(passwords.matches_hash("open".into(), hash.as_bytes())).ok(), Some(true));
        assert_eq!(now(passwords.matches_hash("shut".into(), hash.as_bytes())).ok(), Some(false));
        assert_eq!(now(passwords.matches_hash("open".into(), b"no hash")).ok(), Some(false));
    }

    #[test]
    fn only_the_same_password_keeps_a_hash_that_is_strong_enough() {
        let present = bcrypt::hash_with_salt("open", 5, [7; 16]).expect("a hash").to_string();
        for (password, cost, is_kept) in
            [("open", 4, true), ("open", 5, true), ("open", 6, false), ("shut", 5, false)]
        {
            let passwords = Passwords::new(cost, INLINE_THREADS);
            let hash = now(passwords.hash_unless_same(password.into(), present.as_bytes()));
            assert_eq!(hash.expect("a hash") == present, is_kept, "{password} at cost {cost}");
        }
    }

    #[test]
    fn a_password_that_would_be_cut_is_refused() {
        let refused = now(Passwords::new(4, INLINE_THREADS).hash("x".repeat(73).into()));
        let status = refused.expect_err("it is too long");
        assert_eq!(status.message(), "bcrypt: password length exceeds 72 bytes");
    }

    #[test]
    fn a_token_begins_with_sixteen_letters() {
        let prefix = Passwords::new(4, INLINE_THREADS).prefix().expect("letters");
        assert_eq!(prefix.len(), 16);
        assert!(prefix.bytes().all(|letter| LETTERS.contains(&letter)), "{prefix}");
    }
}
