//! Decides from libpq's parameters, its default files and our own TLS options whether a connection
//! is encrypted, and how the server's certificate is checked.

use std::path::{Path, PathBuf};

use super::ALPN;
use crate::base::error::{Error, Result};
use crate::base::log::TRUST_TARGET;
use crate::base::platform::Platform;
use crate::base::tls::policy::{ListFiles, TlsPolicy, Trust};
use crate::base::tls::{Pem, TlsOptions, TlsVersion};
use crate::base::url::{Binding, CertMode, Environment, PostgresUrl, SslMode};

const ONLY_ONE_ADVICE: &str = "give only one of them";

/// Returns the effective `sslmode`, and the TLS policy unless TLS is disabled.
pub(super) fn choose(
    url: &PostgresUrl,
    options: &TlsOptions,
    environment: &Environment<'_>,
) -> Result<(SslMode, Option<TlsPolicy>)> {
    let default = |name: &str| environment.file(&format!(".postgresql/{name}"), name);
    let platform = environment.platform;
    let mut tls = own_options(url, options)?;
    let is_system = tls.ca.is_none() && url.root_cert.as_deref() == Some(Path::new("system"));
    let root = url.root_cert.as_deref().filter(|_| tls.ca.is_none() && !is_system);
    let has_ca = tls.ca.is_some()
        || is_system
        || root.is_some_and(|root| url.has("sslrootcert") || !platform.is_missing(root));
    let mut mode = url.ssl_mode.unwrap_or_else(|| default_mode(platform, url, &tls, has_ca));
    let is_unchecked = tls.danger_accept_invalid_certs == Some(true);
    if is_unchecked && (mode >= SslMode::VerifyCa || is_system) {
        let what = "sslmode has the certificate checked, but danger_accept_invalid_certs is set";
        return Err(Error::invalid(what, ONLY_ONE_ADVICE));
    }
    if url.is_direct && mode < SslMode::Require {
        let what = "sslnegotiation=direct (PGSSLNEGOTIATION) is set, but sslmode allows plain text";
        return Err(Error::invalid(what, "write sslmode=require, verify-ca or verify-full"));
    }
    if mode == SslMode::Disable {
        let given = if is_system { "sslrootcert=system is" } else { "TLS options are" };
        if is_system || *options != TlsOptions::default() {
            let what = format!("{given} given, but sslmode or PGSSLMODE is disable");
            return Err(Error::invalid(what, ONLY_ONE_ADVICE));
        }
        return Ok((mode, None));
    }
    let mut trust = if tls.ca.is_some() { Trust::AnyGiven } else { Trust::Roots };
    match root {
        Some(root) if mode < SslMode::VerifyCa && platform.is_missing(root) => tracing::warn!(
            target: TRUST_TARGET,
            "sslrootcert {} does not exist, so the server's certificate is not checked",
            root.display()
        ),
        Some(root) => tls.ca = Some(Pem::file(root)),
        None => {}
    }
    if tls.ca.is_some() {
        mode = mode.max(SslMode::VerifyCa);
    } else if url.root_cert.is_none() && !is_unchecked {
        tls.ca = default("root.crt").filter(|path| platform.exists(path)).map(Pem::file);
    }
    if tls.ca.is_none() && (is_system || mode >= SslMode::VerifyCa) {
        // The name has to be checked: anyone can get a certificate from the system's CAs.
        (mode, trust) = (SslMode::VerifyFull, Trust::AnyGiven);
    } else if tls.ca.is_none() {
        trust = Trust::Everybody;
    }
    choose_identity(platform, url, &mut tls, default);
    tls.min_version = url.min_version.or(tls.min_version);
    let is_checked = trust != Trust::Everybody && !is_system;
    let authorities = url.root_cert.clone().or_else(|| default("root.crt"));
    let authorities = authorities.filter(|file| tls.ca == Some(Pem::file(file)));
    let options = TlsPolicy {
        options: tls,
        trust,
        checks_name: mode == SslMode::VerifyFull,
        lists: ListFiles {
            authorities,
            ..list_files(platform, url, is_checked, default("root.crl"))
        },
        max_version: url.max_version,
        sends_name: url.sni != Some(false),
        alpn: url.is_direct.then_some(ALPN),
    };
    Ok((mode, Some(options)))
}

/// Returns fencelock's own TLS options. They override the service file and the variables, and must
/// agree with libpq's parameters in the URL.
fn own_options(url: &PostgresUrl, options: &TlsOptions) -> Result<TlsOptions> {
    let tls = options.clone().merge(url.tls.clone())?;
    if tls.check_hostname.is_some() {
        return Err(Error::invalid(
            "tls_check_hostname is not for PostgreSQL, where sslmode decides what is checked",
            "write sslmode=verify-ca to check only the CA, or verify-full to check the name, too",
        ));
    }
    for (ours, own, theirs, path) in [
        ("tls_ca", &tls.ca, "sslrootcert", &url.root_cert),
        ("tls_cert", &tls.cert, "sslcert", &url.cert),
        ("tls_key", &tls.key, "sslkey", &url.key),
    ] {
        let is_file = path.as_deref() != Some(Path::new("system"));
        if own.is_some() && url.has(theirs) && is_file && *own != path.clone().map(Pem::file) {
            return Err(Error::invalid(
                format!("{ours} and the URL's {theirs} differ"),
                ONLY_ONE_ADVICE,
            ));
        }
    }
    let min_version = url.min_version.or(tls.min_version);
    if min_version == Some(TlsVersion::V1_3) && url.max_version == Some(TlsVersion::V1_2) {
        let what = "ssl_max_protocol_version is below the oldest allowed version of TLS";
        return Err(Error::invalid(what, ONLY_ONE_ADVICE));
    }
    Ok(tls)
}

/// Returns the default `sslmode`: `verify-full` with a CA, `require` with other TLS settings, and
/// otherwise `prefer`.
fn default_mode(platform: &Platform, url: &PostgresUrl, tls: &TlsOptions, has_ca: bool) -> SslMode {
    let has_cert =
        url.has("sslcert") && url.cert.as_deref().is_some_and(|cert| !platform.is_missing(cert));
    let has_version = url.has("ssl_min_protocol_version") && url.min_version.is_some();
    if has_ca {
        SslMode::VerifyFull
    } else if has_cert
        || has_version
        || *tls != TlsOptions::default()
        || url.binding == Binding::Require
    {
        SslMode::Require
    } else {
        SslMode::Prefer
    }
}

/// Chooses the client's certificate and key. As in libpq, a missing `sslcert` means none.
fn choose_identity(
    platform: &Platform,
    url: &PostgresUrl,
    tls: &mut TlsOptions,
    default: impl Fn(&str) -> Option<PathBuf>,
) {
    if url.cert_mode == CertMode::Disable {
        (tls.cert, tls.key) = (None, None);
        return;
    }
    let existing = |name| default(name).filter(|path| platform.exists(path));
    let key = url.key.clone().or_else(|| existing("postgresql.key"));
    let cert = match &url.cert {
        Some(cert) => Some(cert.clone()).filter(|cert| !platform.is_missing(cert)),
        None => existing("postgresql.crt").filter(|_| key.is_some() || tls.key.is_some()),
    };
    tls.cert = tls.cert.take().or(cert.map(Pem::file));
    if tls.cert.is_some() {
        tls.key = tls.key.take().or(key.map(Pem::file));
    }
}

/// Returns the paths of the revocation lists. As in libpq, they apply only with a CA file.
fn list_files(
    platform: &Platform,
    url: &PostgresUrl,
    is_checked: bool,
    default: Option<PathBuf>,
) -> ListFiles {
    let is_named = url.crl.is_some() || url.crl_dir.is_some();
    if !is_checked {
        if is_named {
            tracing::warn!(
                target: TRUST_TARGET,
                "sslcrl and sslcrldir have no effect, as sslrootcert names no file"
            );
        }
        return ListFiles::default();
    }
    if let Some(file) = url.crl.as_deref().filter(|file| !platform.has_content(file)) {
        tracing::warn!(
            target: TRUST_TARGET,
            "sslcrl {} is missing or empty, so it revokes nothing",
            file.display()
        );
    }
    let file = if is_named { url.crl.clone() } else { default };
    ListFiles { file, folder: url.crl_dir.clone(), authorities: None }
}
