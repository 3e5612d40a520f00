//! Stores the CA of directory mode on disk.

use std::fs::{DirBuilder, create_dir_all};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::authority::YEAR;
use crate::{CertificateAuthority, KeyAndCertificate, PkiError, Tokens, files};

const KEY_FILE_MODE: u32 = 0o600;
const PUBLIC_FILE_MODE: u32 = 0o644;

/// `DATA/pki`, or another directory that replicas share: ca.crt, ca.key, token.key, admin.crt, admin.key. Keys have mode 0600.
pub struct Directory {
    pub authority: CertificateAuthority,
    pub tokens: Tokens,
    path: PathBuf,
}

impl Directory {
    /// Opens `DATA/pki`, creates missing files, and renews the administrator's certificate when less than a third of
    /// its year is left.
    pub fn open(data: &Path, now: SystemTime) -> Result<Directory, PkiError> {
        Directory::at(data.join("pki"), now)
    }

    /// Like [`Directory::open`], but takes the PKI directory itself.
    pub fn at(path: PathBuf, now: SystemTime) -> Result<Directory, PkiError> {
        make_private(&path)?;
        let authority = load_or_create_authority(&path, now)?;
        let tokens = load_or_create_tokens(&path)?;
        ensure_admin(&path, &authority, now)?;
        Ok(Directory { authority, tokens, path })
    }

    /// Renews the administrator's certificate in the PKI directory `path`, if that is due. It never creates a CA.
    pub fn renew_admin(
        path: &Path,
        authority: &CertificateAuthority,
        now: SystemTime,
    ) -> Result<(), PkiError> {
        ensure_admin(path, authority, now)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the CA certificate, which agents and the CLI need.
    pub fn ca_file(&self) -> PathBuf {
        self.path.join("ca.crt")
    }
}

/// Creates the directory with access for its owner only, unless it exists.
fn make_private(path: &Path) -> Result<(), PkiError> {
    let io = |source| PkiError::Io { path: path.to_owned(), source };
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        create_dir_all(parent).map_err(io)?;
    }
    let builder = &mut DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
    builder.create(path).map_err(io)
}

/// Loads or creates the CA. The key is written first, because a certificate alone would look like a lost key after a crash.
/// A lost certificate is reissued for the same key, so nodes with the old one keep working.
fn load_or_create_authority(dir: &Path, now: SystemTime) -> Result<CertificateAuthority, PkiError> {
    let cert_path = dir.join("ca.crt");
    let key_path = dir.join("ca.key");
    match (files::read(&cert_path)?, files::read(&key_path)?) {
        (Some(certificate), Some(key)) => CertificateAuthority::from_pem(&certificate, &key)
            .map_err(|error| PkiError::Damaged { path: cert_path, reason: error.to_string() }),
        (Some(_), None) => {
            Err(PkiError::Damaged { path: key_path, reason: "ca.crt exists, but its key is missing".into() })
        }
        (None, Some(key)) => {
            let authority = CertificateAuthority::of_key(&key, now)
                .map_err(|error| PkiError::Damaged { path: key_path, reason: error.to_string() })?;
            files::write(&cert_path, authority.pem().as_bytes(), PUBLIC_FILE_MODE)?;
            Ok(authority)
        }
        (None, None) => {
            let (authority, pair) = CertificateAuthority::generate(now)?;
            files::write(&key_path, pair.key.as_bytes(), KEY_FILE_MODE)?;
            files::write(&cert_path, pair.certificate.as_bytes(), PUBLIC_FILE_MODE)?;
            Ok(authority)
        }
    }
}

fn load_or_create_tokens(dir: &Path) -> Result<Tokens, PkiError> {
    let path = dir.join("token.key");
    if let Some(text) = files::read(&path)? {
        let key = hex::decode(text.trim()).ok().and_then(|key| key.try_into().ok());
        return key
            .map(|key| Tokens::new(&key))
            .ok_or_else(|| PkiError::Damaged { path, reason: "not 64 hex digits".into() });
    }
    let key: [u8; 32] = rand::random();
    files::write(&path, hex::encode(key).as_bytes(), KEY_FILE_MODE)?;
    Ok(Tokens::new(&key))
}

/// Issues the administrator's certificate, unless a usable one exists.
fn ensure_admin(dir: &Path, authority: &CertificateAuthority, now: SystemTime) -> Result<(), PkiError> {
    let cert_path = dir.join("admin.crt");
    let key_path = dir.join("admin.key");
    let is_current = files::read(&cert_path)?
        .is_some_and(|certificate| authority.vouches_for(&certificate, now, YEAR / 3));
    if is_current && files::read(&key_path)?.is_some_and(|key| rcgen::KeyPair::from_pem(&key).is_ok()) {
        return Ok(());
    }
    let KeyAndCertificate { certificate, key } = authority.issue_admin("admin", now)?;
    files::write(&key_path, key.as_bytes(), KEY_FILE_MODE)?;
    files::write(&cert_path, certificate.as_bytes(), PUBLIC_FILE_MODE)
}
