//! The cryptography behind TLS and the signatures of certificates.

use rustls::NamedGroup;
use rustls::crypto::CryptoProvider;

pub fn crypto_provider() -> CryptoProvider {
    #[expect(deprecated, reason = "deny.toml says why the provider is ring")]
    let mut provider = rustls::crypto::ring::default_provider();
    // A rustls server chooses P-384 whenever both sides support it, which doubles the CPU time of a handshake.
    provider.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
    provider
}
