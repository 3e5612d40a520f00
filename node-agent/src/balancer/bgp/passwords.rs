//! Reads the TCP MD5 passwords of BGP peers from a directory, which in Kubernetes is a mounted Secret.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The kernel's `TCP_MD5SIG_MAXKEYLEN`.
const MAX_BYTES: usize = 80;
/// The agent reads no more of a password file than this.
const MAX_FILE_BYTES: u64 = 4096;

pub struct Passwords {
    directory: PathBuf,
    last_valid: BTreeMap<String, Vec<u8>>,
}

impl Passwords {
    pub fn new(directory: PathBuf) -> Passwords {
        Passwords { directory, last_valid: BTreeMap::new() }
    }

    /// Returns the key's last valid password and the file's current problem. A deleted Secret therefore ends no session.
    pub fn read(&mut self, key: &str) -> (Option<Vec<u8>>, Option<String>) {
        let path = self.directory.join(key);
        let problem = match read_file(&path) {
            Ok(password) => {
                self.last_valid.insert(key.to_owned(), password);
                None
            }
            Err(error) => Some(format!(
                "spec.passwordSecret: cannot read {}: {error}: put the password in the key {key} of the Secret sluice-bgp, \
                 which reaches the node within two minutes",
                path.display()
            )),
        };
        (self.last_valid.get(key).cloned(), problem)
    }
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    // A router's password need not be valid UTF-8.
    let line = sluice_text::to_utf8(&bytes);
    let password = line.trim_ascii();
    if !(1..=MAX_BYTES).contains(&password.len()) || password.iter().any(u8::is_ascii_control) {
        return Err(io::Error::other(format!("it must have one line of 1 to {MAX_BYTES} bytes in UTF-8")));
    }
    Ok(password.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn editors_additions_are_ignored_and_a_broken_file_keeps_the_last_password() {
        let directory = tempfile::tempdir().unwrap();
        let mut passwords = Passwords::new(directory.path().to_owned());
        std::assert_matches!(passwords.read("border"), (None, Some(_)));
        for (text, is_valid) in [
            ("a b", true),
            ("\u{feff}a b\r\n", true),
            ("\n", false),
            ("a\0 \0b\0", true),
            ("ab\0c", false),
            (&"x".repeat(81), false),
        ] {
            std::fs::write(directory.path().join("border"), text).unwrap();
            let (password, problem) = passwords.read("border");
            assert_eq!((password, problem.is_none()), (Some(b"a b".to_vec()), is_valid), "{text:?}");
        }
    }
}
