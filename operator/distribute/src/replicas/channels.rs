//! Connections to other replicas, one for each address and channel class.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sluice_pki::{Credentials, KeyAndCertificate};
use sluice_proto::OPERATOR_NAME;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use crate::replicas::Addresses;

/// A pool of channels that connect on first use and reconnect after a failure.
#[derive(Clone)]
pub struct Channels {
    credentials: Arc<Credentials>,
    addresses: Addresses,
    open: Arc<Mutex<HashMap<(String, ChannelClass), OpenChannel>>>,
}

/// Large calls use a separate connection, so that they do not delay heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ChannelClass {
    Quick,
    Bulk,
}

struct OpenChannel {
    certificate: Arc<KeyAndCertificate>,
    channel: Channel,
}

impl Channels {
    /// `credentials` is the client certificate that this replica presents.
    pub fn new(credentials: Arc<Credentials>, addresses: Addresses) -> Channels {
        Channels { credentials, addresses, open: Arc::default() }
    }

    /// Returns a channel to the replica at `HOST:PORT`. After a certificate renewal it returns a new channel, and running calls
    /// continue on the old one.
    ///
    /// # Errors
    ///
    /// The address is invalid.
    pub fn to(&self, address: &str) -> Result<Channel, tonic::transport::Error> {
        self.of_class(ChannelClass::Quick, address)
    }

    pub(crate) fn of_class(
        &self,
        class: ChannelClass,
        address: &str,
    ) -> Result<Channel, tonic::transport::Error> {
        let pair = self.credentials.pair();
        let key = (address.to_owned(), class);
        // No code that can panic runs under the lock.
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(existing) = open.get(&key)
            && Arc::ptr_eq(&existing.certificate, &pair)
        {
            return Ok(existing.channel.clone());
        }
        let channel = self.connect(class, address, &pair)?;
        open.insert(key, OpenChannel { certificate: pair, channel: channel.clone() });
        Ok(channel)
    }

    /// Returns a channel that shares its connection with nothing else. An unread stream uses up the HTTP/2 window of its
    /// connection, so a stream whose reader can pause needs this.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn dedicated(&self, address: &str) -> Result<Channel, tonic::transport::Error> {
        self.connect(ChannelClass::Bulk, address, &self.credentials.pair())
    }

    fn connect(
        &self,
        class: ChannelClass,
        address: &str,
        pair: &KeyAndCertificate,
    ) -> Result<Channel, tonic::transport::Error> {
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(self.credentials.authority().pem()))
            .domain_name(OPERATOR_NAME)
            .identity(Identity::from_pem(&pair.certificate, &pair.key));
        Ok(Endpoint::from_shared(format!("https://{address}"))?
            .tls_config(tls)?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(if class == ChannelClass::Bulk { BULK_KEEPALIVE_TIMEOUT } else { KEEPALIVE })
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(self.addresses.clone()))
    }
}

/// The connect timeout including the TLS handshake. The TCP timeout in `addresses.rs` detects an absent host much sooner.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The keepalive interval and timeout. A replica that lost power is detected after twice this time.
const KEEPALIVE: Duration = Duration::from_secs(1);
/// The keepalive timeout on bulk connections, where a ping can queue behind a large message.
const BULK_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(8);
