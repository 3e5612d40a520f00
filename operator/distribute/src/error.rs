/// The reason why the server stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("the listener failed: {0}")]
    Listener(#[source] tonic::transport::Error),
}
