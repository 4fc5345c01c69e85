//! AES-GCM and ChaCha20-Poly1305 from one buffer into another, by the library that is faster here.

#[cfg(target_arch = "x86_64")]
use aws_lc_rs::aead::{AES_128_GCM, AES_256_GCM};
use aws_lc_rs::aead::{Aad, Algorithm, LessSafeKey, Nonce, UnboundKey};
use rustls::crypto::cipher::NONCE_LEN;

/// The length of the tag that authenticates a text, with all algorithms.
pub(super) const TAG_BYTES: usize = 16;

/// A key. Its caller must never seal two texts with one nonce.
pub(super) enum Aead {
    AwsLc(LessSafeKey),
    /// It only works in place, so each text is copied first.
    #[cfg(target_arch = "x86_64")]
    Ring(Box<ring::aead::LessSafeKey>),
}

impl Aead {
    /// `None` if the key has the wrong length.
    pub(super) fn new(algorithm: &'static Algorithm, key: &[u8]) -> Option<Aead> {
        // aws-lc only uses the AES instructions for several blocks on CPUs with AVX-512. On others
        // that have them, such as AMD's Zen 3, ring is twice as fast.
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("vaes")
            && !is_x86_feature_detected!("avx512f")
            && let Some(aead) = Aead::of_ring(algorithm, key)
        {
            return Some(aead);
        }
        Aead::of_aws_lc(algorithm, key)
    }

    fn of_aws_lc(algorithm: &'static Algorithm, key: &[u8]) -> Option<Aead> {
        Some(Aead::AwsLc(LessSafeKey::new(UnboundKey::new(algorithm, key).ok()?)))
    }

    /// Only for AES.
    #[cfg(target_arch = "x86_64")]
    fn of_ring(algorithm: &Algorithm, key: &[u8]) -> Option<Aead> {
        use ring::aead as ring;
        let twins = [(&AES_128_GCM, &ring::AES_128_GCM), (&AES_256_GCM, &ring::AES_256_GCM)];
        let (_, twin) = twins.into_iter().find(|(it, _)| *it == algorithm)?;
        Some(Aead::Ring(Box::new(ring::LessSafeKey::new(ring::UnboundKey::new(twin, key).ok()?))))
    }

    /// Appends the encrypted `plain` and `trailer` to `to`, and then the tag. After a failure,
    /// whatever was appended must not be sent.
    pub(super) fn seal(
        &self,
        nonce: [u8; NONCE_LEN],
        aad: &[u8],
        (plain, trailer): (&[u8], &[u8]),
        to: &mut Vec<u8>,
    ) -> Option<()> {
        match self {
            Aead::AwsLc(key) => {
                let nonce = Nonce::assume_unique_for_key(nonce);
                key.seal_out_of_place_append(nonce, Aad::from(aad), plain, trailer, to).ok()
            }
            #[cfg(target_arch = "x86_64")]
            Aead::Ring(key) => {
                use ring::aead::{Aad, Nonce};
                let (nonce, at) = (Nonce::assume_unique_for_key(nonce), to.len());
                to.extend_from_slice(plain);
                to.extend_from_slice(trailer);
                let tag = key.seal_in_place_separate_tag(nonce, Aad::from(aad), &mut to[at..]);
                to.extend_from_slice(tag.ok()?.as_ref());
                Some(())
            }
        }
    }

    /// Decrypts `text` into `into`, which must be as long. `None` if the tag doesn't match.
    pub(super) fn open(
        &self,
        nonce: [u8; NONCE_LEN],
        aad: &[u8],
        (text, tag): (&[u8], &[u8; TAG_BYTES]),
        into: &mut [u8],
    ) -> Option<()> {
        match self {
            Aead::AwsLc(key) => {
                let nonce = Nonce::assume_unique_for_key(nonce);
                key.open_separate_gather(nonce, Aad::from(aad), text, tag, into).ok()
            }
            #[cfg(target_arch = "x86_64")]
            Aead::Ring(key) => {
                use ring::aead::{Aad, Nonce};
                let (nonce, aad) = (Nonce::assume_unique_for_key(nonce), Aad::from(aad));
                into.copy_from_slice(text);
                key.open_in_place_separate_tag(nonce, aad, (*tag).into(), into, 0..).ok().map(drop)
            }
        }
    }
}

#[cfg(all(test, target_arch = "x86_64"))]
mod tests {
    use super::*;

    /// The tests of sessions only reach the library that this machine's CPU selects.
    #[test]
    fn both_libraries_seal_alike_and_refuse_any_change() {
        let plain: Vec<u8> = (0..20_000_u32).map(|at| (at % 251) as u8).collect();
        for algorithm in [&AES_128_GCM, &AES_256_GCM] {
            let key = &plain[7..][..algorithm.key_len()];
            let both = [Aead::of_aws_lc(algorithm, key), Aead::of_ring(algorithm, key)];
            let both = both.map(Option::unwrap);
            for (bytes, trailer) in [(0, 1), (1, 0), (15, 1), (1001, 1), (16_384, 0), (16_384, 1)] {
                let [wire, other] = both.each_ref().map(|aead| {
                    let (mut wire, texts) = (vec![9], plain[..bytes + trailer].split_at(bytes));
                    aead.seal([1; NONCE_LEN], b"head", texts, &mut wire).unwrap();
                    wire
                });
                assert!(wire == other && wire[0] == 9);
                for aead in &both {
                    let open = |nonce, aad: &[u8], wire: &[u8]| {
                        let (mut into, sealed) = (vec![0; bytes + trailer], &wire[1..]);
                        aead.open([nonce; NONCE_LEN], aad, sealed.split_last_chunk()?, &mut into)?;
                        Some(into)
                    };
                    assert!(open(1, b"head", &wire).unwrap() == plain[..bytes + trailer]);
                    assert_eq!((open(2, b"head", &wire), open(1, b"heap", &wire)), (None, None));
                    for at in [1, wire.len() - 1] {
                        let mut changed = wire.clone();
                        changed[at] ^= 1;
                        assert_eq!(open(1, b"head", &changed), None);
                    }
                }
            }
        }
    }
}
