//! The key exchange X25519MLKEM768 of TLS 1.3, which Go prefers: recorded traffic stays secret even if
//! a quantum computer breaks X25519. Shares and secrets are those of ML-KEM-768, followed by those of
//! X25519. rustls has it only with a second C library.

use ml_kem::{
    B32, Decapsulate, DecapsulationKey768, EncapsulationKey768, KeyExport, Seed, TryKeyInit,
};
use ring::rand::{SecureRandom, SystemRandom};
use rustls::crypto::ring::kx_group::X25519;
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};

const X25519_SHARE_BYTES: usize = 32;
const INVALID_SHARE: Error = Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare);

/// The group.
#[derive(Debug)]
pub(super) struct X25519MlKem768;

/// A client's key exchange that has begun.
struct HybridExchange {
    post_quantum: DecapsulationKey768,
    classical: Box<dyn ActiveKeyExchange>,
    share: Vec<u8>,
}

impl SupportedKxGroup for X25519MlKem768 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let post_quantum = DecapsulationKey768::from_seed(Seed::from(random()?));
        let classical = X25519.start()?;
        let share = [&post_quantum.encapsulation_key().to_bytes(), classical.pub_key()].concat();
        Ok(Box::new(HybridExchange { post_quantum, classical, share }))
    }

    fn start_and_complete(&self, client_share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (key, classical) = split(client_share)?;
        let key = EncapsulationKey768::new_from_slice(key).map_err(|_| INVALID_SHARE)?;
        let classical = X25519.start_and_complete(classical)?;
        // The library's own source of entropy panics if it fails.
        let (ciphertext, secret) = key.encapsulate_deterministic(&B32::from(random()?));
        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [&ciphertext[..], &classical.pub_key].concat(),
            secret: [&secret, classical.secret.secret_bytes()].concat().into(),
        })
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

impl ActiveKeyExchange for HybridExchange {
    fn complete(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        let (ciphertext, classical) = split(server_share)?;
        let secret = self.post_quantum.decapsulate_slice(ciphertext).map_err(|_| INVALID_SHARE)?;
        let classical = self.classical.complete(classical)?;
        Ok([&secret, classical.secret_bytes()].concat().into())
    }

    /// The share of X25519 is also sent alone: a server without ML-KEM needs no second round trip.
    fn hybrid_component(&self) -> Option<(NamedGroup, &[u8])> {
        Some((self.classical.group(), self.classical.pub_key()))
    }

    fn complete_hybrid_component(
        self: Box<Self>,
        server_share: &[u8],
    ) -> Result<SharedSecret, Error> {
        self.classical.complete(server_share)
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}

/// The parts of a share for ML-KEM and for X25519.
fn split(share: &[u8]) -> Result<(&[u8], &[u8; X25519_SHARE_BYTES]), Error> {
    share.split_last_chunk().ok_or(INVALID_SHARE)
}

fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Error::FailedToGetRandomBytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_shares_are_refused() {
        let share = X25519MlKem768.start().expect("a share").pub_key().to_vec();
        let unreduced = [&[0xff; 3], &share[3..]].concat();
        for share in [&[][..], &share[1..], &unreduced] {
            assert_eq!(X25519MlKem768.start_and_complete(share).err(), Some(INVALID_SHARE));
            let client = X25519MlKem768.start().expect("a share");
            assert_eq!(client.complete(share).err(), Some(INVALID_SHARE));
        }
    }
}
