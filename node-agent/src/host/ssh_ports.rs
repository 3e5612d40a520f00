//! Finds the ports of the machine's SSH server, so that the failsafe can keep them open.
//!
//! The configuration names them before the server starts at boot. The server's sockets and the agent's own session also show a port
//! that a command line has set, but the packaged agent may not read those.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use procfs::process::{FDTarget, Process, all_processes};
use sluice_plan::FailsafeEntry;

const SSHD_DIRECTORY: &str = "etc/ssh";
/// The files in which an administrator changes the ports of an SSH server that systemd starts on demand.
const SOCKET_UNITS: [&str; 2] = ["etc/systemd/system/ssh*.socket", "etc/systemd/system/ssh*.socket.d/*.conf"];
const SERVER_PROGRAMS: [&str; 2] = ["sshd", "dropbear"];
/// sshd allows this many levels of `Include`.
const MAX_INCLUDE_DEPTH: usize = 16;
/// The state LISTEN in `/proc/net/tcp`.
const LISTENING: &str = "0A";

pub struct SshPorts {
    configured: BTreeSet<u16>,
    in_use: BTreeSet<u16>,
}

impl SshPorts {
    pub fn find() -> SshPorts {
        SshPorts { configured: configured_ports(Path::new("/")), in_use: ports_in_use() }
    }

    /// Reads only the configuration again, which costs much less than a look at every process.
    pub fn reread_configuration(&mut self) {
        self.configured = configured_ports(Path::new("/"));
    }

    /// Returns the ports other than 22.
    pub fn iter(&self) -> impl Iterator<Item = u16> {
        self.configured.union(&self.in_use).copied().filter(|port| *port != FailsafeEntry::SSH_PORT)
    }
}

fn ports_in_use() -> BTreeSet<u16> {
    // The variable has the client's address and port, and then the server's.
    let of_session = std::env::var("SSH_CONNECTION").ok().and_then(|ends| port_of(ends.rsplit(' ').next()?));
    listening_ports(&server_sockets()).into_iter().chain(of_session).collect()
}

fn configured_ports(root: &Path) -> BTreeSet<u16> {
    let mut ports = BTreeSet::new();
    add_sshd_ports(root, &root.join(SSHD_DIRECTORY).join("sshd_config"), MAX_INCLUDE_DEPTH, &mut ports);
    for unit in SOCKET_UNITS.iter().flat_map(|pattern| files(&root.join(pattern))) {
        let addresses = settings(&unit).into_iter().filter(|(key, _)| key == "listenstream");
        ports.extend(addresses.filter_map(|(_, address)| port_of(&address)));
    }
    ports
}

fn add_sshd_ports(root: &Path, file: &Path, levels_left: usize, ports: &mut BTreeSet<u16>) {
    for (key, value) in settings(file) {
        match key.as_str() {
            "port" | "listenaddress" => ports.extend(port_of(&value)),
            "include" if levels_left > 0 => {
                let pattern = match value.strip_prefix('/') {
                    Some(absolute) => root.join(absolute),
                    None => root.join(SSHD_DIRECTORY).join(&value),
                };
                for included in files(&pattern).filter(|included| included != file) {
                    add_sshd_ports(root, &included, levels_left - 1, ports);
                }
            }
            _ => {}
        }
    }
}

fn files(pattern: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    glob::glob(&pattern.to_string_lossy()).into_iter().flatten().flatten()
}

/// Returns each word after a line's keyword, with that keyword in lower case. An unreadable file has none.
fn settings(file: &Path) -> Vec<(String, String)> {
    let bytes = fs::read(file).unwrap_or_default();
    let mut settings = Vec::new();
    for line in String::from_utf8_lossy(&bytes).lines() {
        let words = line.split([' ', '\t', '=', '"']).filter(|word| !word.is_empty());
        let mut words = words.take_while(|word| !word.starts_with('#'));
        let Some(key) = words.next() else { continue };
        settings.extend(words.map(|word| (key.to_ascii_lowercase(), word.to_owned())));
    }
    settings
}

/// Reads `PORT`, `HOST:PORT` or `[ADDRESS]:PORT`. A bare IPv6 address has no port.
fn port_of(text: &str) -> Option<u16> {
    let port = match text.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => port,
        Some(_) => return None,
        None => text,
    };
    port.parse().ok().filter(|port| *port != 0)
}

/// Returns the inodes of the sockets that root's SSH servers hold. Their children are left out, because those listen for the ports
/// that users forward.
fn server_sockets() -> BTreeSet<u64> {
    let is_server =
        |process: &Process| process.stat().is_ok_and(|stat| SERVER_PROGRAMS.contains(&stat.comm.as_str()));
    let has_server_as_parent = |process: &Process| {
        process.stat().and_then(|stat| Process::new(stat.ppid)).is_ok_and(|parent| is_server(&parent))
    };
    let mut inodes = BTreeSet::new();
    for process in all_processes().into_iter().flatten().flatten() {
        if process.uid().is_ok_and(|uid| uid == 0) && is_server(&process) && !has_server_as_parent(&process) {
            for descriptor in process.fd().into_iter().flatten().flatten() {
                if let FDTarget::Socket(inode) = descriptor.target {
                    inodes.insert(inode);
                }
            }
        }
    }
    inodes
}

/// Returns the ports of those sockets that listen in the agent's network namespace.
///
/// The kernel lists listeners first, so this never reads the connections of a busy server.
fn listening_ports(inodes: &BTreeSet<u64>) -> Vec<u16> {
    let mut ports = Vec::new();
    if inodes.is_empty() {
        return ports;
    }
    for table in ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().flat_map(File::open) {
        for row in BufReader::new(table).lines().map_while(Result::ok).skip(1) {
            let columns: Vec<&str> = row.split_whitespace().collect();
            let [_, local, _, LISTENING, _, _, _, _, _, inode, ..] = columns[..] else { break };
            if inode.parse().is_ok_and(|inode| inodes.contains(&inode)) {
                ports.extend(local.rsplit(':').next().and_then(|port| u16::from_str_radix(port, 16).ok()));
            }
        }
    }
    ports
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn ports_of(files: &[(&str, &[u8])]) -> Vec<u16> {
        let root = tempfile::tempdir().unwrap();
        for (name, contents) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, contents).unwrap();
        }
        configured_ports(root.path()).into_iter().collect()
    }

    #[test]
    fn ports_come_from_every_form_of_the_configuration() {
        let main = b"# caf\xe9\r\nInclude /etc/ssh/sshd_config.d/*.conf extra\n#Port 1\n  port=2201 # 7\nPort \"2202\"\r\n\
                     ListenAddress 192.0.2.1:2203\nListenAddress [::1]:2204\nListenAddress 2001:db8::22\nListenAddress 192.0.2.1\n";
        let ports = ports_of(&[
            ("etc/ssh/sshd_config", main),
            ("etc/ssh/sshd_config.d/a.conf", b"Port\t2205\nInclude /etc/ssh/sshd_config.d/*.conf\n"),
            ("etc/ssh/sshd_config.d/a.conf.old", b"Port 3\n"),
            ("etc/ssh/extra", b"Port 2206\nPort 70000\nPort 0\n"),
            (
                "etc/systemd/system/ssh.socket.d/port.conf",
                b"[Socket]\nListenStream=\nListenStream=0.0.0.0:2207\n",
            ),
        ]);
        assert_eq!(ports, [2201, 2202, 2203, 2204, 2205, 2206, 2207]);
        assert!(ports_of(&[]).is_empty());
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_read_without_a_panic(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200)) {
            let contents = [b"Port ", &bytes[..], b"\nPort 2222\n"].concat();
            proptest::prop_assert!(ports_of(&[("etc/ssh/sshd_config", &contents)]).contains(&2222));
        }
    }

    #[test]
    fn only_the_port_of_a_given_socket_is_found() {
        let [listener, _other] = [(); 2].map(|()| TcpListener::bind("0.0.0.0:0").unwrap());
        let inode = fs::metadata(format!("/proc/self/fd/{}", listener.as_raw_fd())).unwrap().ino();
        assert_eq!(listening_ports(&[inode].into()), [listener.local_addr().unwrap().port()]);
    }
}
