//! Tests that the generated fast path and the compiled pipeline treat live packets alike, whichever stages are on.

mod cases;
pub mod observe;
mod shapes;

use sluice_abi::{FastPathRole, Feature};

use crate::world;

#[test]
fn every_feature_affects_live_packets_with_and_without_the_fast_path() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        for &feature in Feature::ALL {
            let Some(case) = cases::of(feature) else { continue };
            let loaded = case.node.load(false);
            assert!(loaded.config().has(feature), "the case of {feature:?} does not turn it on");
            assert_eq!(loaded.has_fast_path(), feature.fast_path() != FastPathRole::Disables, "{feature:?}");
            for frame in &case.frames {
                let observed = case.node.observe_both(std::slice::from_ref(frame), ingress);
                assert!((case.is_affected)(&observed), "{feature:?} had no effect: {observed:?}");
            }
        }
    });
}
