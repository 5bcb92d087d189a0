//! URLs of a Kubernetes namespace: `kubernetes:` in a pod, or `kubernetes://host:6443/namespace`.

use std::fmt;
use std::path::PathBuf;

use super::parameters::normalize_name;
use super::query::has_stray_space;
use super::{Host, decode, parse_host, set_tls, write_hosts};
use crate::base::error::{Error, Result};
use crate::base::tls::TlsOptions;

const SYNTAX_ADVICE: &str = "write kubernetes: in a pod, or kubernetes://host:6443/namespace, or \
    kubernetes+http://127.0.0.1:8001/namespace for kubectl proxy";

/// A parsed Kubernetes URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KubernetesUrl {
    /// The API server; `None` for that of the pod.
    pub(crate) host: Option<Host>,
    /// `None` for the pod's namespace.
    pub(crate) namespace: Option<String>,
    /// False for `kubernetes+http://`.
    pub(crate) encrypted: bool,
    /// The file with the bearer token.
    pub(crate) password_file: Option<PathBuf>,
    /// The folder with the pod's token, CA and namespace, if it is not the usual one.
    pub(crate) service_account: Option<PathBuf>,
    pub(crate) prefix: Option<String>,
    pub(crate) tls: TlsOptions,
}

impl fmt::Display for KubernetesUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.encrypted { "kubernetes://" } else { "kubernetes+http://" })?;
        write_hosts(f, self.host.as_slice())?;
        write!(f, "/{}", self.namespace.as_deref().unwrap_or_default())
    }
}

impl KubernetesUrl {
    /// Sets the namespace, which must be a DNS label.
    pub(crate) fn set_namespace(&mut self, name: &str) -> Result<()> {
        if name.len() > 63 || !is_dns_label(name) {
            return Err(Error::invalid(
                "the namespace is not a valid name in Kubernetes",
                "give one name of up to 63 lower-case letters, digits and -",
            ));
        }
        self.namespace = Some(name.to_owned());
        Ok(())
    }

    /// Sets the API server from the values of a pod's environment variables.
    pub(crate) fn set_host(&mut self, host: &str, port: &str) -> Result<()> {
        let host = if host.contains(':') { &format!("[{host}]") } else { host };
        let advice = "check KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT";
        self.host = Some(parse_host(&format!("{host}:{port}"), 443, advice)?);
        Ok(())
    }
}

/// Whether a text has the characters of a label in the sense of RFC 1123, in lower case.
pub(crate) fn is_dns_label(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    !text.is_empty() && text.bytes().all(is_allowed) && text.trim_matches('-') == text
}

/// Parses a Kubernetes URL; `None` for another scheme.
pub(super) fn parse(url: &str) -> Result<Option<KubernetesUrl>> {
    let Some((scheme, rest)) = url.split_once(':') else { return Ok(None) };
    let encrypted = match scheme.to_ascii_lowercase().as_str() {
        "kubernetes" => true,
        "kubernetes+http" => false,
        _ => return Ok(None),
    };
    if has_stray_space(rest) || rest.contains('#') {
        return Err(Error::invalid("the URL has a space or a # in it", SYNTAX_ADVICE));
    }
    if rest.contains('@') {
        // Check this first: later errors quote parts of the URL, which could be parts of a token.
        return Err(Error::invalid(
            "the URL has an @, but Kubernetes takes no user or password",
            "give a token as password_file, or a certificate as tls_cert; elsewhere write @ as %40",
        ));
    }
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let place = match place.strip_prefix("//") {
        None if !place.is_empty() => {
            return Err(Error::invalid("the URL has no // before its host", SYNTAX_ADVICE));
        }
        place => place.unwrap_or_default(),
    };
    let (host, namespace) = place.split_once('/').unwrap_or((place, ""));
    let mut parsed = KubernetesUrl { encrypted, ..KubernetesUrl::default() };
    if host.contains(',') {
        return Err(Error::invalid("the URL names several hosts", "name the API's one address"));
    }
    if !host.is_empty() || !encrypted {
        parsed.host = Some(parse_host(host, if encrypted { 443 } else { 8001 }, SYNTAX_ADVICE)?);
    }
    match namespace.trim_end_matches('/') {
        // With a default, a client that forgot the namespace would exclude no other.
        "" if parsed.host.is_some() => {
            return Err(Error::invalid("the URL names no namespace", SYNTAX_ADVICE));
        }
        "" => {}
        namespace => parsed.set_namespace(namespace)?,
    }
    read_query(query, &mut parsed)?;
    Ok(Some(parsed))
}

fn read_query(query: &str, parsed: &mut KubernetesUrl) -> Result<()> {
    let mut seen: Vec<&str> = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let invalid = |what, advice| {
            Error::invalid(
                format!("{} {what}", super::query::describe_parameter(query, name)),
                advice,
            )
        };
        if seen.contains(&name) {
            return Err(invalid("is given twice", "give it only once"));
        }
        seen.push(name);
        let value = decode(value)?;
        match name {
            _ if normalize_name(name) == "prefix" => parsed.prefix = Some(value),
            "password_file" => parsed.password_file = Some(value.into()),
            "service_account" if parsed.host.is_none() => {
                parsed.service_account = Some(value.into());
            }
            _ if set_tls(&mut parsed.tls, name, &value)? => {}
            _ => {
                return Err(invalid(
                    "does not work on Kubernetes",
                    "use prefix, password_file, the tls_ options, or without a host service_account",
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::error::ErrorKind;

    fn read(url: &str) -> KubernetesUrl {
        parse(url).unwrap().unwrap()
    }

    #[test]
    fn the_three_forms_are_parsed() {
        let in_pod = KubernetesUrl { encrypted: true, ..KubernetesUrl::default() };
        assert_eq!([read("kubernetes:"), read("Kubernetes://")], [in_pod.clone(), in_pod]);
        assert_eq!(read("kubernetes:///jobs").to_string(), "kubernetes:///jobs");
        assert_eq!(read("kubernetes:?prefix=a-").prefix.as_deref(), Some("a-"));
        let url = read("kubernetes://[::1]:6443/jobs/?password_file=/token&tls_ca=/ca");
        assert_eq!(url.to_string(), "kubernetes://[::1]:6443/jobs");
        assert!(url.password_file == Some("/token".into()) && url.tls.ca.is_some());
        assert_eq!(read("kubernetes+http://h/a").to_string(), "kubernetes+http://h:8001/a");
        assert_eq!(parse("redis://h").unwrap(), None);
    }

    #[test]
    fn invalid_urls_are_rejected_without_showing_a_token() {
        for url in [
            "kubernetes:jobs",
            "kubernetes://h",
            "kubernetes://h/a/b",
            "kubernetes://h/Jobs",
            "kubernetes://h,i/a",
            "kubernetes://:secret@h/a",
            "kubernetes://h/a?password=secret",
            "kubernetes://h/a?service_account=/b",
            "kubernetes:?min_replicas=1",
            "kubernetes+http:",
        ] {
            let refused = parse(url).unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::InvalidArgument, "{url}");
            assert!(!refused.to_string().contains("secret"), "{refused}");
        }
    }
}
