//! A certificate authority for TLS tests.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};

/// A certificate authority. Its keys live in a temporary directory that is removed on drop.
#[derive(Debug)]
pub struct Authority {
    dir: PathBuf,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// A certificate and its key, as files.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The certificate in PEM.
    pub cert: PathBuf,
    /// Its private key in PEM.
    pub key: PathBuf,
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

impl Authority {
    /// Creates an authority with a new self-signed certificate.
    pub fn new() -> Self {
        Self::with(CertificateParams::default())
    }

    /// Creates an authority that may only sign for the names of one domain.
    pub fn limited_to(domain: &str) -> Self {
        let mut params = CertificateParams::default();
        params.name_constraints = Some(rcgen::NameConstraints {
            permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName(domain.to_owned())],
            excluded_subtrees: Vec::new(),
        });
        Self::with(params)
    }

    fn with(mut params: CertificateParams) -> Self {
        let dir = super::create_dir();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.distinguished_name.push(rcgen::DnType::CommonName, format!("{}", dir.display()));
        let issuer = unwrap_rcgen(
            KeyPair::generate().and_then(|key| CertifiedIssuer::self_signed(params, key)),
        );
        write(&dir.join("ca.pem"), &issuer.pem());
        Self { dir, issuer }
    }

    /// Returns the path of the authority's own certificate, in PEM.
    pub fn ca(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// Issues a certificate for these host names and addresses.
    pub fn issue(&self, names: &[&str]) -> Issued {
        self.sign(names, &unwrap_rcgen(CertificateParams::new(owned(names))))
    }

    /// Issues a client certificate whose common name is `role`, as `PostgreSQL`'s `cert` requires.
    pub fn issue_to_role(&self, role: &str) -> Issued {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, role);
        self.sign(&[role], &params)
    }

    /// Issues a certificate with a common name, and these alternative names, which may be none.
    pub fn issue_with_common_name(&self, name: &str, alternatives: &[&str]) -> Issued {
        let mut params = unwrap_rcgen(CertificateParams::new(owned(alternatives)));
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        self.sign(alternatives, &params)
    }

    /// Issues a certificate that has already expired.
    pub fn issue_expired(&self, names: &[&str]) -> Issued {
        let mut params = unwrap_rcgen(CertificateParams::new(owned(names)));
        params.not_after = date_time_ymd(2020, 1, 1);
        self.sign(names, &params)
    }

    fn sign(&self, names: &[&str], params: &CertificateParams) -> Issued {
        let key = unwrap_rcgen(KeyPair::generate());
        let cert = unwrap_rcgen(params.signed_by(&key, &self.issuer));
        let stem = format!("{}-{}", names.concat(), super::next_number());
        let issued = Issued {
            cert: self.dir.join(format!("{stem}.pem")),
            key: self.dir.join(format!("{stem}.key")),
        };
        write(&issued.cert, &cert.pem());
        write(&issued.key, &key.serialize_pem());
        issued
    }
}

impl Drop for Authority {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

fn unwrap_rcgen<T>(result: Result<T, rcgen::Error>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("no certificate: {error}"),
    }
}

fn write(path: &Path, text: &str) {
    if let Err(error) = fs::write(path, text) {
        panic!("{} can't be written: {error}", path.display())
    }
}
