//! Words the errors of the Kubernetes client for users.

/// Returns the API server's own message. kube's text adds the whole response in Rust's debug format.
pub fn message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    }
}
