//! Builds the table of action Redirect.

use sluice_abi::Redirect;
use sluice_plan::steering::{RedirectTarget, Steering};

/// Returns the contents of the table `REDIRECTS`.
pub fn table(steering: &Steering) -> Vec<u8> {
    let settings = steering.redirects.iter().map(|redirect| Redirect {
        target: redirect.target.id(),
        is_socket: matches!(redirect.target, RedirectTarget::Socket(_)).into(),
        fallback_drops: redirect.fallback_drops.into(),
    });
    bytemuck::cast_slice(&settings.collect::<Vec<_>>()).to_vec()
}
