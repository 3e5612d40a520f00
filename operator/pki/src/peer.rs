//! The identity in a client certificate.

use tonic::Request;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::{ASN1Time, FromDer};
use x509_parser::x509::AttributeTypeAndValue;

use crate::PkiError;

/// The caller's role and name, from a certificate that TLS has already verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    Node(NodeIdentity),
    /// Directory mode's CLI.
    Admin(String),
    /// A replica of the operator.
    Operator(String),
}

/// The subject of a node's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    pub node: String,
    /// Certificates issued after a revocation have a higher series. It is 0 for a node that was never revoked.
    pub series: u64,
}

impl Peer {
    /// Organizations of client certificates.
    pub(crate) const NODE: &str = "sluice:node";
    pub(crate) const ADMIN: &str = "sluice:admin";
    pub(crate) const OPERATOR: &str = "sluice:operator";

    /// Returns `None` for a caller without a certificate. Checks the expiry again, because a connection can outlive its certificate.
    pub fn of<T>(request: &Request<T>) -> Result<Option<Peer>, PkiError> {
        let chain = request.peer_certs().unwrap_or_default();
        let Some(leaf) = chain.first() else { return Ok(None) };
        let leaf = parse(leaf)?;
        if leaf.validity().not_after.timestamp() < ASN1Time::now().timestamp() {
            return Err(unreadable("it has expired"));
        }
        Peer::named_by(&leaf).map(Some)
    }

    pub fn from_der(certificate: &[u8]) -> Result<Peer, PkiError> {
        Peer::named_by(&parse(certificate)?)
    }

    fn named_by(leaf: &X509Certificate) -> Result<Peer, PkiError> {
        let subject = leaf.subject();
        let name =
            single_value(subject.iter_common_name()).ok_or_else(|| unreadable("no single common name"))?;
        let role =
            single_value(subject.iter_organization()).ok_or_else(|| unreadable("no single organization"))?;
        match role.as_str() {
            Peer::NODE => {
                let series = match subject.iter_organizational_unit().next() {
                    Some(unit) => unit.as_str().ok().and_then(|text| text.parse().ok()),
                    None => Some(0),
                };
                let series =
                    series.ok_or_else(|| unreadable("the organizational unit is not a series number"))?;
                Ok(Peer::Node(NodeIdentity { node: name, series }))
            }
            Peer::ADMIN => Ok(Peer::Admin(name)),
            Peer::OPERATOR => Ok(Peer::Operator(name)),
            other => Err(unreadable(&format!("organization {other:?} is not a known role"))),
        }
    }
}

/// Returns the text of an attribute that occurs exactly once.
fn single_value<'a, 'der: 'a>(
    mut values: impl Iterator<Item = &'a AttributeTypeAndValue<'der>>,
) -> Option<String> {
    let first = values.next()?;
    if values.next().is_some() {
        return None;
    }
    first.as_str().ok().map(str::to_owned)
}

fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, PkiError> {
    let parsed = X509Certificate::from_der(certificate);
    parsed.map(|(_, leaf)| leaf).map_err(|error| unreadable(&error.to_string()))
}

fn unreadable(reason: &str) -> PkiError {
    PkiError::Peer(reason.to_owned())
}
