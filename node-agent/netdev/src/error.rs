//! The errors of netlink requests.

#[derive(Debug, thiserror::Error)]
pub enum NetdevError {
    #[error("cannot open a netlink socket: {0}")]
    Open(#[from] std::io::Error),
    #[error("netlink: {0}")]
    Route(#[from] rtnetlink::Error),
    #[error("interface `{0}` does not exist")]
    NoInterface(String),
}

impl NetdevError {
    /// Treats a request as successful if its object no longer exists.
    pub(crate) fn unless_gone(result: Result<(), rtnetlink::Error>) -> Result<(), NetdevError> {
        match result.map_err(NetdevError::from) {
            Err(error) if error.is_gone() => Ok(()),
            other => other,
        }
    }

    /// Whether the error means that the object no longer exists.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(self.errno(), Some(libc::ENODEV | libc::ENOENT | libc::EADDRNOTAVAIL | libc::ESRCH))
    }

    fn errno(&self) -> Option<i32> {
        match self {
            NetdevError::Route(rtnetlink::Error::NetlinkError(message)) => {
                message.code.map(|code| code.get().abs())
            }
            _ => None,
        }
    }
}
