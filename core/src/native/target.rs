//! Chooses the backend that a URL names.

use std::fmt;
use std::sync::Arc;

use super::connection::Dialer;
use super::credentials::Refresher;
use super::net::{tls, unix};
use super::session::{Backend, Session};
use super::store::NoProtocol;
use crate::base::clock::unix_time;
use crate::base::error::{Error, Result};
use crate::base::options::ClientOptions;
use crate::base::tls::TlsOptions;
use crate::base::token;
use crate::base::url::{Address, EmbeddedUrl, Location, RedisUrl, Url};
use crate::client::{LockDefaults, Settings};
use crate::embedded::{Store, StoreLocation};
use crate::process::exit;
use crate::process::per_process::PerProcess;
use crate::process::platform::NATIVE;
use crate::protocol::Protocol;
use crate::protocol::factory::{AnyProtocol, Factory, Resources};
use crate::protocol::memory::Stores;

/// The stores of `memory:` URLs. A forked child begins without any.
static MEMORY: PerProcess<Stores> = PerProcess::new();

const RESOURCES: Resources = Resources {
    platform: NATIVE,
    unix_time,
    stores: |clock| MEMORY.get_or_init(|| Stores::new(clock)),
};

/// The configuration for opening a backend, on first use and again after a fork.
pub(crate) enum Target {
    Protocol { factory: Factory, dialer: Dialer },
    File(Arc<StoreLocation>),
}

impl Target {
    /// Checks a URL, and reads the files that its TLS options name.
    pub(crate) fn new(url: Url, options: &ClientOptions) -> Result<Self> {
        if let Url::Embedded(EmbeddedUrl { location: Location::File(path), group, .. }) = url {
            EmbeddedUrl::check_tls(&options.tls)?;
            options.refuse_credentials("a file")?;
            return Ok(Self::File(Arc::new(StoreLocation::new(path.as_deref(), group, options)?)));
        }
        let factory = Factory::new(url, options, &RESOURCES)?;
        let dialer = match &factory {
            Factory::Redis(server) => redis_dialer(&server.0, server.1.as_ref())?,
            #[cfg(feature = "postgres")]
            Factory::Postgres(database) => database.prepare_tls(Dialer::with_policy)?,
            Factory::ZooKeeper(ensemble) => Dialer::for_hosts(ensemble.tls(), ensemble.hosts())?,
            #[cfg(feature = "kubernetes")]
            Factory::Kubernetes(cluster) => Dialer::for_hosts(cluster.tls(), cluster.hosts())?,
            Factory::Memory(_) => Dialer::default(),
        };
        Ok(Self::Protocol { factory, dialer })
    }

    /// Creates the session of this process. No connection is opened yet.
    pub(super) fn open(
        &self,
        options: &ClientOptions,
        defaults: LockDefaults,
    ) -> Result<Arc<Session>> {
        if exit::has_closed_clients() {
            // The process is exiting and has begun to close its clients, so this one would stay
            // open.
            return Err(Error::closed());
        }
        let client = token::client_id()?;
        let options = &options.with_credential_cache();
        Ok(Session::new(|waker, sink| {
            let (protocol, store, dialer) = match self {
                Self::Protocol { factory, dialer } => (
                    factory.protocol(options, client, waker, &RESOURCES),
                    None,
                    Dialer { credentials: Refresher::new(options), ..dialer.clone() },
                ),
                Self::File(location) => {
                    let store = Store::new(location, options, client, sink);
                    let none =
                        NoProtocol { capabilities: store.capabilities(), is_shut_down: false };
                    (AnyProtocol::Other(Box::new(none)), Some(store), Dialer::default())
                }
            };
            let backend = protocol.capabilities();
            let settings = Settings::new(self.to_string(), defaults, options, backend);
            let settings = Settings { is_file: store.is_some(), ..settings };
            Backend { settings, protocol, store, dialer }
        }))
    }
}

fn redis_dialer(url: &RedisUrl, options: Option<&TlsOptions>) -> Result<Dialer> {
    let host = match &url.address {
        Address::Tcp { hosts, .. } => hosts.first().map_or("", |(host, _)| host),
        Address::Unix(_) => {
            unix::check("connect by TCP, as in redis://localhost:6379")?;
            ""
        }
    };
    let tls = options.map(|options| tls::Settings::new(options, host));
    Ok(Dialer { tls: tls.transpose()?.map(Arc::new), ..Dialer::default() })
}

/// Shows the backend's URL to people, without the password.
impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Protocol { factory, .. } => factory.fmt(f),
            Self::File(location) => location.fmt(f),
        }
    }
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::error::ErrorKind;
    use crate::base::url;

    /// `make test-all` also runs this test with the features turned off.
    #[test]
    fn a_url_whose_feature_was_left_out_is_refused_by_the_features_name() {
        for (url, feature, is_there) in [
            ("file:locks.db", "`embedded`", cfg!(feature = "embedded")),
            ("memory:", "", true),
            ("kubernetes+http://host/a", "`kubernetes`", cfg!(feature = "kubernetes")),
            ("postgres://user@host", "`postgres`", cfg!(feature = "postgres")),
            ("rediss://host?danger_accept_invalid_certs=true", "`ring`", cfg!(feature = "tls")),
        ] {
            let target = url::parse(url).and_then(|url| Target::new(url, &ClientOptions::new()));
            assert_eq!(target.is_ok(), is_there, "{url}");
            if let Err(error) = target {
                assert_eq!(error.kind(), ErrorKind::Unsupported);
                assert!(error.to_string().contains(feature), "{error}");
            }
        }
    }

    #[test]
    #[cfg(feature = "tls")]
    fn a_url_alone_cannot_disable_certificate_checks() {
        let read = || url::parse("rediss://host?ssl_cert_reqs=none").unwrap();
        let refused = Target::new(read(), &ClientOptions::new()).unwrap_err();
        assert!(refused.to_string().contains("danger_accept_invalid_certs"), "{refused}");
        let accepting = ClientOptions::new().danger_accept_invalid_certs(true);
        assert!(Target::new(read(), &accepting).is_ok());
    }
}
