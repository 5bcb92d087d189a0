//! The API server of a cluster, the namespace, and how to log in.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::file_text;
use crate::base::log::{TRUST_TARGET, log};
use crate::base::options::ClientOptions;
use crate::base::password_origin::PasswordOrigin;
use crate::base::platform::Platform;
use crate::base::tls::{Pem, TlsOptions};
use crate::base::url::{Host, KubernetesUrl, parse_password_file};
use crate::protocol::{Address, Dial};

/// Where the kubelet mounts a pod's token, CA and namespace.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// How many bytes of a file are read: one more than a `password_file` may have.
const FILE_LIMIT: usize = 65_537;

/// A cluster's settings, merged from the URL, the client's options and the pod.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// The URL, completed with the pod's API server and namespace.
    url: KubernetesUrl,
    host: Host,
    /// `None` without TLS.
    tls: Option<TlsOptions>,
    platform: Platform,
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}

impl Cluster {
    /// Checks a URL against the client's options. Only a URL without a host uses the pod's
    /// settings, so that the pod's token is never sent to another server.
    pub(crate) fn new(
        mut url: KubernetesUrl,
        options: &ClientOptions,
        platform: Platform,
    ) -> Result<Self> {
        let mut tls = options.tls.clone().merge(url.tls.clone())?;
        let has_token = url.password_file.is_some() || options.credentials.is_some();
        if !url.encrypted && (tls != TlsOptions::default() || has_token) {
            return Err(Error::invalid(
                format!("a token or TLS options are given, but {url} does not use TLS"),
                "write kubernetes://, or leave them out: kubectl proxy logs in by itself",
            ));
        }
        if url.host.is_none() {
            complete_from_pod(&mut url, &mut tls, &platform)?;
        }
        let host = url.host.clone().unwrap_or_default();
        if !host.0.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Error::invalid("the API server's name is not ASCII", "give its DNS name"));
        }
        if tls.danger_accept_invalid_certs == Some(true) {
            log!(
                warn,
                target: TRUST_TARGET,
                "danger_accept_invalid_certs is set: any server that answers for {url} is trusted, \
                 and can read the token"
            );
        }
        Ok(Self { tls: url.encrypted.then_some(tls), url, host, platform })
    }

    /// The options for the driver's TLS handshakes; `None` without TLS.
    pub(crate) fn tls(&self) -> Option<&TlsOptions> {
        self.tls.as_ref()
    }

    pub(crate) fn hosts(&self) -> &[Host] {
        std::slice::from_ref(&self.host)
    }

    pub(super) fn namespace(&self) -> &str {
        self.url.namespace.as_deref().unwrap_or_default()
    }

    /// The name of this machine, which in a pod is the pod's.
    pub(super) fn own_host(&self) -> Option<String> {
        (self.platform.host_name)().filter(|name| !name.is_empty())
    }

    /// The value of the header `Host`.
    pub(super) fn authority(&self) -> String {
        let (host, port) = &self.host;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// The server's name in error messages.
    pub(super) fn name(&self) -> String {
        format!("Kubernetes {}", self.authority())
    }

    pub(super) fn dial(&self, deadline: Moment) -> Dial {
        let to = Address::Host(self.host.clone());
        Dial {
            to,
            name: self.name(),
            tls: self.tls.is_some(),
            deadline,
            skip: 0,
            probes_often: false,
        }
    }

    /// The file that [`read_token`](Self::read_token) reads.
    pub(super) fn token_origin(&self) -> Option<PasswordOrigin> {
        self.url.password_file.clone().map(PasswordOrigin::File)
    }

    /// Reads the bearer token; `None` if the client has no file for it.
    pub(super) fn read_token(&self) -> Result<Option<String>> {
        let Some(path) = &self.url.password_file else { return Ok(None) };
        parse_password_file(path, (self.platform.read)(path, FILE_LIMIT)).map(Some)
    }
}

fn complete_from_pod(
    url: &mut KubernetesUrl,
    tls: &mut TlsOptions,
    platform: &Platform,
) -> Result<()> {
    let variable = |name| {
        let value = (platform.variable)(name).and_then(|value| value.into_string().ok());
        value.filter(|value| !value.is_empty()).ok_or_else(|| {
            Error::invalid(
                format!("the URL kubernetes: works only in a pod, and {name} is not set"),
                "outside a pod, run kubectl proxy and write kubernetes+http://127.0.0.1:8001/namespace, \
                 or write kubernetes://host:6443/namespace",
            )
        })
    };
    url.set_host(&variable("KUBERNETES_SERVICE_HOST")?, &variable("KUBERNETES_SERVICE_PORT")?)?;
    let folder = url.service_account.clone().unwrap_or_else(|| PathBuf::from(SERVICE_ACCOUNT));
    if url.namespace.is_none() {
        url.set_namespace(read_namespace(&folder.join("namespace"), platform)?.trim())?;
    }
    url.password_file.get_or_insert_with(|| folder.join("token"));
    if tls.danger_accept_invalid_certs != Some(true) {
        tls.ca.get_or_insert_with(|| Pem::file(folder.join("ca.crt")));
    }
    Ok(())
}

fn read_namespace(path: &Path, platform: &Platform) -> Result<String> {
    let bytes = (platform.read)(path, FILE_LIMIT).map_err(|error| {
        Error::invalid(
            format!("{} can't be read: {error}", path.display()),
            "set automountServiceAccountToken: true in the pod",
        )
    })?;
    Ok(file_text::decode(&bytes).text.into_owned())
}
