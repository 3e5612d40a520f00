//! The Unix socket on which applications register AF_XDP sockets with the agent.
//!
//! A client connects to the stream socket and sends one line of JSON, with its bound AF_XDP socket attached as `SCM_RIGHTS`:
//!
//! ```text
//! {"name": "dns", "interface": "eth0", "queue": 4}
//! ```
//!
//! The server answers with one line, `{"ok":true}` or `{"ok":false,"error":"…"}`, and closes the connection. The registration
//! does not depend on the connection.

mod receive;
mod request;
mod server;
#[cfg(test)]
mod tests;

pub use request::Request;
pub use server::serve;
