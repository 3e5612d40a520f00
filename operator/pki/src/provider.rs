//! The cryptography behind TLS and the signatures of certificates.

use rustls::crypto::CryptoProvider;

#[expect(deprecated, reason = "deny.toml says why the provider is ring")]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
