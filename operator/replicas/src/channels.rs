//! Connections to other replicas, one for each address and lane.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sluice_pki::{Credentials, KeyAndCertificate};
use sluice_proto::OPERATOR_NAME;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use crate::Addresses;

/// Opens connections when they are first used, and again when they break.
#[derive(Clone)]
pub struct Channels {
    own: Arc<Credentials>,
    addresses: Addresses,
    open: Arc<Mutex<HashMap<(String, ChannelClass), Open>>>,
}

/// Heartbeats must not wait behind megabytes in one connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ChannelClass {
    Quick,
    Bulk,
}

struct Open {
    shows: Arc<KeyAndCertificate>,
    channel: Channel,
}

impl Channels {
    /// `own` is what this replica shows to others.
    pub fn new(own: Arc<Credentials>, addresses: Addresses) -> Channels {
        Channels { own, addresses, open: Arc::default() }
    }

    /// A channel to the operator at `HOST:PORT`; a new one once this replica shows another certificate, beside calls that
    /// go on over the former.
    ///
    /// # Errors
    /// That is no address.
    pub fn to(&self, address: &str) -> Result<Channel, tonic::transport::Error> {
        self.on(ChannelClass::Quick, address)
    }

    pub(crate) fn on(&self, lane: ChannelClass, address: &str) -> Result<Channel, tonic::transport::Error> {
        let (own, key) = (self.own.pair(), (address.to_owned(), lane));
        // No code that can panic runs under the lock.
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(found) = open.get(&key).filter(|open| Arc::ptr_eq(&open.shows, &own)) {
            return Ok(found.channel.clone());
        }
        let channel = self.connect(lane, address, &own)?;
        open.insert(key, Open { shows: own, channel: channel.clone() });
        Ok(channel)
    }

    /// Returns a channel that shares its connection with nothing else. An unread stream uses up the HTTP/2 window of its
    /// connection, so a stream whose reader can pause needs this.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn dedicated(&self, address: &str) -> Result<Channel, tonic::transport::Error> {
        self.connect(ChannelClass::Bulk, address, &self.own.pair())
    }

    fn connect(
        &self,
        class: ChannelClass,
        address: &str,
        own: &KeyAndCertificate,
    ) -> Result<Channel, tonic::transport::Error> {
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(self.own.authority().pem()))
            .domain_name(OPERATOR_NAME)
            .identity(Identity::from_pem(&own.certificate, &own.key));
        Ok(Endpoint::from_shared(format!("https://{address}"))?
            .tls_config(tls)?
            .connect_timeout(CONNECT)
            .http2_keep_alive_interval(SILENCE)
            .keep_alive_timeout(if class == ChannelClass::Bulk { BEHIND_BULK } else { SILENCE })
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(self.addresses.clone()))
    }
}

/// With TLS; a host that is not there is given up much sooner.
const CONNECT: Duration = Duration::from_secs(5);
/// A replica that lost its power is noticed after twice this.
const SILENCE: Duration = Duration::from_secs(1);
/// For a ping that waits its turn behind what is sent.
const BEHIND_BULK: Duration = Duration::from_secs(8);
