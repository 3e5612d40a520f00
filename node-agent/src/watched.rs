//! Publishes values on watch channels.

use tokio::sync::watch;

/// Stores the value, and wakes the receivers only if it differs from the previous one.
pub fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        let has_changed = *current != value;
        *current = value;
        has_changed
    });
}
