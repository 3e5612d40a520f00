//! The partly built packet that each layer wraps.

/// These identify a bare payload. RFC 3692 and IEEE 802 reserve them for experiments.
const EXPERIMENTAL_PROTOCOL: u8 = 253;
const EXPERIMENTAL_ETHER_TYPE: u16 = 0x88b5;

/// The layers built so far, with the EtherType or IP protocol by which the enclosing layer identifies them.
#[derive(Debug, Default)]
pub struct Inner {
    pub bytes: Vec<u8>,
    pub ether_type: Option<u16>,
    pub protocol: Option<u8>,
    /// The name of the outermost of these layers.
    pub name: String,
}

impl Inner {
    /// Returns the IP protocol number, or an error if IP cannot carry these layers.
    pub fn protocol(&self) -> Result<u8, String> {
        match self.protocol {
            Some(number) => Ok(number),
            None if self.ether_type.is_some() => Err(format!("{} cannot follow it", self.name)),
            None => Ok(EXPERIMENTAL_PROTOCOL),
        }
    }

    pub fn ether_type(&self) -> Result<u16, String> {
        match self.ether_type {
            Some(number) => Ok(number),
            None if self.protocol.is_some() => {
                Err(format!("{} must follow ip or ip6: insert one of them", self.name))
            }
            None => Ok(EXPERIMENTAL_ETHER_TYPE),
        }
    }
}
