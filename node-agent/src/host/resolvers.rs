//! Finds the name servers that the node asks.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use resolv_conf::Config;

const FILES: [&str; 5] = [
    "/etc/resolv.conf",
    // In a pod, the file above names the cluster's DNS. The chart mounts the node's file here.
    "/host/etc/resolv.conf",
    // These have the servers behind a local stub.
    "/run/systemd/resolve/resolv.conf",
    "/run/NetworkManager/no-stub-resolv.conf",
    "/run/dnsmasq/resolv.conf",
];

/// Returns the node's name servers, without those on loopback.
pub fn resolvers() -> BTreeSet<IpAddr> {
    FILES.iter().flat_map(|file| read(Path::new(file))).collect()
}

fn read(file: &Path) -> Vec<IpAddr> {
    // Each machine lacks most of the files.
    let Ok(text) = std::fs::read(file) else { return Vec::new() };
    let (config, _errors) = Config::parse_with_errors(&text);
    config.nameservers.iter().map(IpAddr::from).filter(|address| !address.is_loopback()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_gives_its_servers_without_the_stub() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("resolv.conf");
        assert!(read(&file).is_empty());

        let text = "# generated\nnameserver 127.0.0.53\nnameserver 10.0.0.2\nunknown option\nnameserver fe80::1%eth0\n";
        std::fs::write(&file, text).expect("written");
        assert_eq!(Vec::from_iter(read(&file).iter().map(ToString::to_string)), ["10.0.0.2", "fe80::1"]);
    }
}
