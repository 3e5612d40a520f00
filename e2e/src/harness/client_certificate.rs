//! Client certificates for users of a test cluster.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::cluster::{Cluster, output};

/// PEM files.
pub struct ClientCertificate {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl ClientCertificate {
    /// Issues an RSA certificate in `directory` with the commands that administrators commonly use. Before OpenSSL 3.2 they give
    /// X.509 v1. `ca` is `ca` for the cluster's client CA, or `front-proxy-ca` for one that must not authenticate users.
    pub fn issue(
        cluster: &Cluster,
        ca: &str,
        user: &str,
        group: &str,
        directory: &Path,
    ) -> anyhow::Result<Self> {
        let [certificate, key, request] =
            ["crt", "key", "csr"].map(|end| directory.join(format!("{user}.{end}")));
        let mut command = Command::new("openssl");
        command.args([
            "req",
            "-new",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-subj",
            &format!("/O={group}/CN={user}"),
        ]);
        output(command.arg("-keyout").arg(&key).arg("-out").arg(&request))?;
        let [ca, ca_key] = ["crt", "key"].map(|end| cluster.state().join(format!("pki/{ca}.{end}")));
        let mut command = Command::new("openssl");
        command
            .args(["x509", "-req", "-days", "1", "-set_serial", "1", "-CA"])
            .arg(ca)
            .arg("-CAkey")
            .arg(ca_key);
        output(command.arg("-in").arg(request).arg("-out").arg(&certificate))?;
        Ok(ClientCertificate { certificate, key })
    }

    /// Returns the certificate of the cluster's administrator: ECDSA, X.509 v3, in the group `system:masters`.
    pub fn of_administrator(cluster: &Cluster) -> ClientCertificate {
        let [certificate, key] = ["crt", "key"].map(|end| cluster.state().join(format!("pki/admin.{end}")));
        ClientCertificate { certificate, key }
    }
}
