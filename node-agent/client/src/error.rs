//! Errors of the client, with their classification and remediation hints.

use std::error::Error as _;
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{}: {source}; check that the agent can read the files of --ca and --token-file", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{}: {source}; set --ca to the operator's ca.crt", path.display())]
    Authority { path: PathBuf, source: sluice_seal::Unreadable },
    #[error("operator address `{0}` is not in the form HOST:PORT")]
    Address(String),
    #[error("cannot resolve `{host}`: {source}")]
    Resolve { host: String, source: io::Error },
    #[error("cannot connect to {endpoint}: {}", explain(&chain(source)))]
    Connect { endpoint: String, source: tonic::transport::Error },
    #[error("the operator rejected the certificate request: {}", .0.message())]
    Enroll(#[source] tonic::Status),
    #[error("the certificate is not usable: {0}")]
    Certificate(String),
    #[error("the stream failed: {}", .0.message())]
    Stream(#[source] tonic::Status),
    #[error("the operator closed the stream")]
    Closed,
    #[error("the agent's engine has stopped")]
    Ended,
}

impl ClientError {
    /// Whether the operator rejected the certificate. Enrolling again may fix that, but waiting does not.
    ///
    /// In TLS 1.3, the server rejects a client certificate only after the handshake, so the alert arrives as a stream error. The
    /// alert's type is lost by then. What remains is `InvalidData`, which TLS errors have and network errors do not.
    pub(crate) fn is_unauthenticated(&self) -> bool {
        let (ClientError::Stream(status) | ClientError::Enroll(status)) = self else { return false };
        status.code() == tonic::Code::Unauthenticated || is_caused_by(status, io::ErrorKind::InvalidData)
    }

    pub(crate) fn is_refused(&self) -> bool {
        is_caused_by(self, io::ErrorKind::ConnectionRefused)
    }

    pub(crate) fn is_timeout(&self) -> bool {
        is_caused_by(self, io::ErrorKind::TimedOut)
    }
}

fn is_caused_by(error: &(dyn std::error::Error + 'static), kind: io::ErrorKind) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        if error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == kind) {
            return true;
        }
        next = error.source();
    }
    false
}

/// The TLS errors for a certificate outside its validity period. Operators renew theirs early, so these indicate a wrong clock.
const VALIDITY_ERRORS: [&str; 2] = ["certificate not valid yet", "certificate expired"];

/// Appends a fix to errors that waiting does not resolve.
fn explain(cause: &str) -> String {
    if VALIDITY_ERRORS.iter().any(|text| cause.contains(text)) {
        format!("{cause}: compare this node's clock with the operator's")
    } else if cause.contains("invalid peer certificate") {
        format!("{cause}: the --ca file belongs to another CA; copy ca.crt from this operator")
    } else {
        cause.to_owned()
    }
}

/// Formats the whole chain of causes, because tonic's own message is only "transport error".
fn chain(error: &tonic::transport::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_errors_and_ca_errors_get_different_hints() {
        for (cause, way_out) in [
            ("certificate not valid yet: verification time 7 (UNIX), but certificate is …", "clock"),
            ("certificate expired: verification time 9 (UNIX), but certificate is …", "clock"),
            ("UnknownIssuer", "copy ca.crt"),
            ("BadSignature", "copy ca.crt"),
        ] {
            let explanation = explain(&format!("transport error: invalid peer certificate: {cause}"));
            assert!(explanation.contains(way_out), "{explanation}");
        }
        assert_eq!(explain("connection refused"), "connection refused");
    }
}
