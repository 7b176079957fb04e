//! The cryptography of requests to Amazon S3. Unlike that of the `object_store` crate, it hashes a body in pieces.

use aws_lc_rs::{digest, hmac};
use object_store::client::{
    CryptoProvider, DigestAlgorithm, DigestContext, HmacContext, Signer, SigningAlgorithm,
};
use object_store::{Error, Result};

use crate::pieces::pieces;

#[derive(Debug)]
pub(super) struct Signing;

impl CryptoProvider for Signing {
    fn digest(&self, algorithm: DigestAlgorithm) -> Result<Box<dyn DigestContext>> {
        let DigestAlgorithm::Sha256 = algorithm else { return Err(unsupported(algorithm)) };
        Ok(Box::new(Sha256(digest::Context::new(&digest::SHA256), None)))
    }

    fn hmac(&self, algorithm: DigestAlgorithm, secret: &[u8]) -> Result<Box<dyn HmacContext>> {
        let DigestAlgorithm::Sha256 = algorithm else { return Err(unsupported(algorithm)) };
        Ok(Box::new(Hmac(hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret)), None)))
    }

    fn sign(&self, algorithm: SigningAlgorithm, _: &[u8]) -> Result<Box<dyn Signer>> {
        Err(unsupported(algorithm))
    }
}

fn unsupported(algorithm: impl std::fmt::Debug) -> Error {
    Error::NotSupported { source: format!("requests to S3 do not use {algorithm:?}").into() }
}

struct Sha256(digest::Context, Option<digest::Digest>);

impl DigestContext for Sha256 {
    fn update(&mut self, data: &[u8]) {
        pieces(data.len()).for_each(|piece| self.0.update(&data[piece]));
    }

    fn finish(&mut self) -> Result<&[u8]> {
        Ok(digest::Digest::as_ref(self.1.insert(self.0.clone().finish())))
    }
}

struct Hmac(hmac::Context, Option<hmac::Tag>);

impl HmacContext for Hmac {
    fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    fn finish(&mut self) -> Result<&[u8]> {
        Ok(hmac::Tag::as_ref(self.1.insert(self.0.clone().sign())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pieces::PIECE_BYTES;

    #[test]
    fn the_hash_of_pieces_is_that_of_the_whole() {
        for len in [0, 1, PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES - 1] {
            let body: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let mut context = Signing.digest(DigestAlgorithm::Sha256).unwrap();
            context.update(&body);
            assert_eq!(context.finish().unwrap(), digest::digest(&digest::SHA256, &body).as_ref(), "{len}");
        }
    }
}
