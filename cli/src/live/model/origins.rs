//! Remembers the countries and autonomous systems that the operator has sent with recent samples.

use std::collections::HashMap;

use sluice_policy::Origin;
use sluice_proto::v1::AddressOrigin;

use super::sources::WINDOW_MS;
use crate::drops::summary::network_of;
use crate::live::view::View;
use crate::origin;

/// Limits the memory in a flood from random addresses.
const MAX_ORIGINS: usize = 200_000;

/// The keys are addresses and networks, as the view writes them.
#[derive(Default)]
pub struct Origins(HashMap<String, ReceivedOrigin>);

struct ReceivedOrigin {
    origin: Origin,
    received_ms: i64,
}

impl Origins {
    pub fn add(&mut self, now_ms: i64, origins: &[AddressOrigin]) {
        for reported in origins {
            let Ok(address) = reported.address.parse() else { continue };
            for key in [reported.address.clone(), network_of(address).to_string()] {
                if self.0.len() < MAX_ORIGINS || self.0.contains_key(&key) {
                    self.0.insert(
                        key,
                        ReceivedOrigin { origin: origin::from_answer(reported), received_ms: now_ms },
                    );
                }
            }
        }
    }

    pub fn expire(&mut self, now_ms: i64) {
        self.0.retain(|_, entry| (now_ms - WINDOW_MS..=now_ms).contains(&entry.received_ms));
    }

    /// Adds the origins to the view's sources. A network gets the origin of its latest sample.
    pub fn fill(&self, mut view: View) -> View {
        let origin = |key: &String| self.0.get(key).map(|entry| entry.origin.clone());
        for source in view.sources.addresses.iter_mut().chain(&mut view.sources.networks) {
            source.origin = origin(&source.source);
        }
        for talker in &mut view.all_traffic.sources {
            talker.origin = origin(&talker.name);
        }
        view
    }
}
