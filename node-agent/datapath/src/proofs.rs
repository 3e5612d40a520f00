//! Reads which clients have proved their address, and when the node's services were last active.

use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use sluice_abi::{FLOW_TIME_SHIFT, SampledFlow, TRUST_SECONDS, TRUSTED_SLOTS, proof};

use crate::armed::widened;
use crate::bpf;
use crate::tap::drops::since_boot;

/// The maps `PROOFS` and `TRUSTED`. A word that cannot be read counts as empty.
pub struct Proofs {
    pub(crate) words: OwnedFd,
    pub(crate) trusted: OwnedFd,
    pub(crate) multipliers: [u64; 4],
}

impl Proofs {
    /// Returns how long before a sampled packet its source has earned its trust, or `None` if it has none.
    pub fn trust_age(&self, source: IpAddr, flow: SampledFlow) -> Option<Duration> {
        let (address, _) = widened(source.into());
        let hash = address_hash(address, self.multipliers);
        let index = (hash >> 32) as u32 % TRUSTED_SLOTS;
        let mut entry = [0u64; 2];
        bpf::lookup(self.trusted.as_fd(), &index.to_ne_bytes(), bytemuck::bytes_of_mut(&mut entry)).ok()?;

        // The first word has the low half of the source's hash, then a time, and in its lowest bit whether the trust is confirmed.
        let identity = entry[0];
        let is_same_source = (identity >> 32) as u32 == hash as u32;
        let is_confirmed = identity & 1 == 1;
        // A tick is 2^`FLOW_TIME_SHIFT` ns, which is about a second.
        let age_ticks = flow.seconds_since(identity >> 1);
        if !is_same_source || !is_confirmed || age_ticks >= TRUST_SECONDS.into() {
            return None;
        }
        Some(Duration::from_nanos(age_ticks << FLOW_TIME_SHIFT))
    }

    /// Returns the time since the node last sent from this UDP port.
    pub fn silence_of(&self, port: u16) -> Option<Duration> {
        self.age(proof::UDP_PORTS + u32::from(port))
    }

    /// Returns the time since a client last reached TCP port 53 of this address.
    pub fn dns_handshake_age(&self, address: IpAddr) -> Option<Duration> {
        let (address, _) = widened(address.into());
        let last_byte = address as u8;
        self.age(proof::DNS_HANDSHAKES + u32::from(last_byte))
    }

    /// Returns how many clients in a row have connected without answering their challenge, and the time since the last.
    pub fn unanswered_challenges(&self) -> Option<(u64, Duration)> {
        let count = self.word(proof::UNANSWERED)?;
        // The next word has the time of the last such client.
        let age = self.age(proof::UNANSWERED + 1)?;
        Some((count, age))
    }

    /// Returns the time since the timestamp in this word.
    fn age(&self, index: u32) -> Option<Duration> {
        let now = since_boot().ok()?;
        let written_at = Duration::from_nanos(self.word(index)?);
        Some(now.saturating_sub(written_at))
    }

    /// Returns `None` if the word is 0, which means that it is unset.
    fn word(&self, index: u32) -> Option<u64> {
        let mut word = [0; 8];
        bpf::lookup(self.words.as_fd(), &index.to_ne_bytes(), &mut word).ok()?;
        Some(u64::from_ne_bytes(word)).filter(|word| *word != 0)
    }
}

/// Repeats `mix` of `ebpf/src/hash.rs`.
pub fn mix(hash: u64, word: u64) -> u64 {
    let mixed = (hash ^ word).wrapping_mul(0xff51_afd7_ed55_8ccd);
    mixed ^ mixed >> 32
}

/// Repeats `address_hash` of `ebpf/src/challenge/segment.rs`.
pub fn address_hash(address: u128, multipliers: [u64; 4]) -> u64 {
    let words = [96, 64, 32, 0].map(|shift| u64::from((address >> shift) as u32));
    let products = words.iter().zip(multipliers).map(|(word, multiplier)| word.wrapping_mul(multiplier));
    let sum = products.fold(0, u64::wrapping_add);
    mix(sum >> 32, sum)
}
