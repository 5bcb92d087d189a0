//! Defines the effect of each connection parameter, from the URL, a service file or a variable.
//! `docs/reference/libpq.md` shows the same table.

use std::net::IpAddr;

use self::Rule::{Applied, Harmless, Refused};
use super::methods::LoginMethods;
use super::{Binding, CertMode, PostgresUrl, SslMode, read_hosts, read_port};
use crate::base::error::{Error, Result};
use crate::base::tls::TlsVersion;
use crate::base::url::Secret;
use crate::base::url::parameters::normalize_name;

/// What a parameter does.
#[derive(Clone, Copy)]
pub(super) enum Rule {
    /// The function stores the value, which is never empty.
    Applied(fn(&mut PostgresUrl, &str) -> Result<()>),
    /// The parameter changes neither which clients exclude each other, nor which server is trusted.
    Harmless,
    /// Only the listed values are supported. Any other value is rejected with the advice.
    Refused(&'static [&'static str], &'static str),
}

/// A parameter's name, its variable (empty if it has none), and its rule.
pub(super) type Row = (&'static str, &'static str, Rule);

/// A rule that stores the value in a field.
macro_rules! stored {
    ($field:ident) => {
        stored!($field, |text: &str| text.into())
    };
    ($field:ident, $convert:expr) => {
        Applied(|url, text| {
            url.$field = Some($convert(text));
            Ok(())
        })
    };
}

/// A rule that stores one of a few values in a field.
macro_rules! chosen {
    ($field:ident, $advice:literal, $($text:literal => $value:expr),+) => {
        Applied(|url, text| {
            url.$field = match text {
                $($text => $value,)+
                _ => return Err(unsupported($advice)),
            };
            Ok(())
        })
    };
}

/// The values of `target_session_attrs` and `targetServerType` that allow the primary.
const PRIMARY: &[&str] = &[
    "any",
    "read-write",
    "primary",
    "prefer-standby",
    "master",
    "preferPrimary",
    "preferSecondary",
    "preferSlave",
];
const NO_GSS: &str = "fencelock has no GSSAPI: write gssencmode=disable and use TLS";
const NO_KEYS: &str = "give the password itself";
const NO_JAVA: &str = "fencelock runs no Java classes: give it a URL without this parameter";
const NO_PLUGIN: &str =
    "give fencelock a URL without this plugin, and its tokens by credentials or a password_file";

/// All parameters of libpq 18. Rows are applied from the top, whatever order the user wrote.
pub(super) const LIBPQ: &[Row] = &[
    ("service", "PGSERVICE", stored!(service)),
    ("host", "PGHOST", Applied(set_hosts)),
    ("hostaddr", "PGHOSTADDR", Applied(set_addresses)),
    ("port", "PGPORT", Applied(set_ports)),
    ("dbname", "PGDATABASE", stored!(database)),
    ("user", "PGUSER", stored!(user)),
    ("password", "PGPASSWORD", stored!(password, |text: &str| Secret(text.into()))),
    ("passfile", "PGPASSFILE", stored!(passfile)),
    ("options", "PGOPTIONS", stored!(options, |text: &str| Secret(text.into()))),
    ("application_name", "PGAPPNAME", stored!(application_name)),
    ("require_auth", "PGREQUIREAUTH", Applied(set_methods)),
    ("requirepeer", "PGREQUIREPEER", stored!(peer)),
    (
        "channel_binding",
        "PGCHANNELBINDING",
        chosen!(binding, "give disable, prefer or require",
            "disable" => Binding::Disable, "prefer" => Binding::Prefer, "require" => Binding::Require),
    ),
    ("sslmode", "PGSSLMODE", Applied(set_ssl_mode)),
    ("requiressl", "PGREQUIRESSL", Applied(require_ssl)),
    (
        "sslnegotiation",
        "PGSSLNEGOTIATION",
        chosen!(is_direct, "give postgres or direct", "postgres" => false, "direct" => true),
    ),
    ("sslrootcert", "PGSSLROOTCERT", stored!(root_cert)),
    ("sslcrl", "PGSSLCRL", stored!(crl)),
    ("sslcrldir", "PGSSLCRLDIR", stored!(crl_dir)),
    ("sslcert", "PGSSLCERT", stored!(cert)),
    ("sslkey", "PGSSLKEY", stored!(key)),
    (
        "sslcertmode",
        "PGSSLCERTMODE",
        chosen!(cert_mode, "give disable, allow or require",
            "disable" => CertMode::Disable, "allow" => CertMode::Allow, "require" => CertMode::Require),
    ),
    ("sslsni", "PGSSLSNI", stored!(sni, |text: &str| text.starts_with('1'))),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", Applied(set_min_version)),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION", Applied(set_max_version)),
    ("gssencmode", "PGGSSENCMODE", Refused(&["disable", "allow", "prefer"], NO_GSS)),
    (
        "target_session_attrs",
        "PGTARGETSESSIONATTRS",
        Refused(PRIMARY, "locks are on the primary: write target_session_attrs=primary"),
    ),
    (
        "min_protocol_version",
        "PGMINPROTOCOLVERSION",
        Refused(&["3.0"], "fencelock speaks version 3.0: write min_protocol_version=3.0"),
    ),
    (
        "replication",
        "",
        Refused(&["0", "false", "off", "no"], "leave it out, as locks need an ordinary session"),
    ),
    ("scram_client_key", "", Refused(&[], NO_KEYS)),
    ("scram_server_key", "", Refused(&[], NO_KEYS)),
    ("max_protocol_version", "PGMAXPROTOCOLVERSION", Harmless),
    ("connect_timeout", "PGCONNECT_TIMEOUT", Harmless),
    ("client_encoding", "PGCLIENTENCODING", Harmless),
    ("fallback_application_name", "", Harmless),
    ("keepalives", "", Harmless),
    ("keepalives_idle", "", Harmless),
    ("keepalives_interval", "", Harmless),
    ("keepalives_count", "", Harmless),
    ("tcp_user_timeout", "", Harmless),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS", Harmless),
    ("sslcompression", "PGSSLCOMPRESSION", Harmless),
    ("sslkeylogfile", "", Harmless),
    // `sslpassword` can be ignored, as an encrypted key is refused when it is read.
    ("sslpassword", "", Harmless),
    // These can be ignored, as the login fails if the server requests Kerberos or OAuth.
    ("krbsrvname", "PGKRBSRVNAME", Harmless),
    ("gsslib", "PGGSSLIB", Harmless),
    ("gssdelegation", "PGGSSDELEGATION", Harmless),
    ("oauth_issuer", "", Harmless),
    ("oauth_client_id", "", Harmless),
    ("oauth_client_secret", "", Harmless),
    ("oauth_scope", "", Harmless),
];

/// Our own parameters and those of other drivers. Only a URL has them.
pub(super) const NON_LIBPQ: &[Row] = &[
    ("prefix", "", stored!(prefix)),
    ("password_file", "", stored!(password_file)),
    ("sslfactory", "", Applied(set_ssl_factory)),
    ("ssl", "", Applied(set_ssl_mode_by_flag)),
    ("sslaccept", "", Applied(set_ssl_accept)),
    ("wrapperPlugins", "", Applied(check_plugins)),
    ("targetServerType", "", Refused(PRIMARY, "leave it out, as locks are on the primary")),
    ("socketFactory", "", Refused(&[], NO_JAVA)),
    ("sslhostnameverifier", "", Refused(&[], NO_JAVA)),
    ("authenticationPluginClassName", "", Refused(&[], NO_JAVA)),
];

/// The harmless parameters of other drivers, with spaces between them.
pub(super) const IGNORED: &[&str] = &[
    // Parameters of Prisma, and of the services that are used with it.
    "connection_limit max_connection_lifetime max_idle_connection_lifetime pgbouncer pool_timeout",
    "schema socket_timeout statement_cache_size supa uselibpqcompat workaround",
    // Parameters of JDBC, and two that are often copied from MySQL's URLs.
    "adaptiveFetch adaptiveFetchMaximum adaptiveFetchMinimum allowEncodingChanges",
    "assumeMinServerVersion autosave binaryTransfer binaryTransferDisable binaryTransferEnable",
    "cancelSignalTimeout charSet cleanupSavepoints currentSchema databaseMetadataCacheFields",
    "databaseMetadataCacheFieldsMiB defaultRowFetchSize disableColumnSanitiser",
    "escapeSyntaxCallMode groupStartupParameters gssResponseTimeout hideUnprivilegedObjects",
    "hostRecheckSeconds jaasApplicationName jaasLogin kerberosServerName loggerFile loggerLevel",
    "loginTimeout logLevel logServerErrorDetail logUnclosedConnections maxResultBuffer",
    "maxSendBufferSize preferQueryMode preparedStatementCacheQueries",
    "preparedStatementCacheSizeMiB prepareThreshold protocolVersion quoteReturningIdentifiers",
    "readOnly readOnlyMode receiveBufferSize reWriteBatchedInserts sendBufferSize",
    "sslResponseTimeout sspiServiceClass stringtype tcpKeepAlive tcpNoDelay unknownLength",
    "useSpnego xmlFactoryFactory characterEncoding useUnicode",
    // Parameters of AWS's JDBC wrapper.
    "clusterId clusterInstanceHostPattern failoverMode failoverTimeoutMs failureDetectionCount",
    "failureDetectionEnabled failureDetectionInterval failureDetectionTime iamRegion",
    "readerHostSelectorStrategy wrapperDialect wrapperLoggerLevel wrapperLogUnclosedConnections",
    // Parameters of Django, SQLAlchemy, Rails, node-postgres and pgx.
    "advisory_locks atomic_requests checkout_timeout conn_health_checks conn_max_age",
    "default_query_exec_mode encoding idle_in_transaction_session_timeout lock_timeout max pool",
    "pool_health_check_period pool_max_conn_idle_time pool_max_conn_lifetime pool_max_conns",
    "pool_min_conns prepared_statement_cache_size prepared_statements query_timeout",
    "reaping_frequency reconnect schema_search_path search_path statement_timeout timeout",
    "timezone",
];

/// The table's name for a parameter of a URL, where capitals, `_` and `-` make no difference.
pub(super) fn find(name: &str) -> Option<&'static str> {
    let name = normalize_name(name);
    if name == "database" {
        return Some("dbname");
    }
    let ignored = IGNORED.iter().flat_map(|names| names.split(' '));
    LIBPQ
        .iter()
        .chain(NON_LIBPQ)
        .map(|row| row.0)
        .chain(ignored)
        .find(|known| normalize_name(known) == name)
}

impl Rule {
    /// Applies a value. An error names `source`, and never the value, which may be secret.
    pub(super) fn apply(self, url: &mut PostgresUrl, value: &str, source: &str) -> Result<()> {
        let applied = match self {
            Applied(store) => store(url, value),
            Refused(allowed, advice) if !allowed.contains(&value) => Err(unsupported(advice)),
            Refused(..) | Harmless => Ok(()),
        };
        applied.map_err(|error| {
            let what = format!("{source} is refused: {}", error.what());
            error.with_message(what)
        })
    }
}

pub(super) fn unsupported(advice: &'static str) -> Error {
    Error::invalid("fencelock can't use its value", advice)
}

fn set_hosts(url: &mut PostgresUrl, text: &str) -> Result<()> {
    url.hosts = read_hosts(text, false)?;
    Ok(())
}

fn set_addresses(url: &mut PostgresUrl, text: &str) -> Result<()> {
    let read = |text: &str| (!text.is_empty()).then(|| text.parse::<IpAddr>()).transpose();
    let addresses: std::result::Result<_, _> = text.split(',').map(read).collect();
    url.addresses = addresses.map_err(|_| unsupported("give an IP address for each host"))?;
    Ok(())
}

fn set_ports(url: &mut PostgresUrl, text: &str) -> Result<()> {
    url.ports = text.split(',').map(read_port).collect::<Result<_>>()?;
    Ok(())
}

fn set_methods(url: &mut PostgresUrl, text: &str) -> Result<()> {
    url.methods = LoginMethods::parse(text)?;
    Ok(())
}

fn read_ssl_mode(text: &str) -> Result<SslMode> {
    Ok(match text {
        "disable" | "false" | "0" => SslMode::Disable,
        "allow" | "prefer" => SslMode::Prefer,
        "require" | "no-verify" => SslMode::Require,
        "verify-ca" => SslMode::VerifyCa,
        "verify-full" | "true" | "1" => SslMode::VerifyFull,
        _ => return Err(unsupported("give disable, prefer, require, verify-ca or verify-full")),
    })
}

/// Sets the mode unless another parameter has set it, so the URL's `ssl` overrides `PGSSLMODE`.
fn set_ssl_mode(url: &mut PostgresUrl, text: &str) -> Result<()> {
    url.ssl_mode.get_or_insert(read_ssl_mode(text)?);
    Ok(())
}

fn require_ssl(url: &mut PostgresUrl, text: &str) -> Result<()> {
    if text.starts_with('1') { set_ssl_mode(url, "require") } else { Ok(()) }
}

fn set_ssl_mode_by_flag(url: &mut PostgresUrl, text: &str) -> Result<()> {
    let most = if url.has_trusting_factory { SslMode::Require } else { SslMode::VerifyFull };
    url.ssl_mode.get_or_insert(read_ssl_mode(text)?.min(most));
    Ok(())
}

fn set_ssl_accept(url: &mut PostgresUrl, text: &str) -> Result<()> {
    match text {
        "strict" => verify_fully(url),
        "accept_invalid_certs" => Ok(()),
        _ => Err(unsupported("give strict or accept_invalid_certs")),
    }
}

fn set_ssl_factory(url: &mut PostgresUrl, text: &str) -> Result<()> {
    match text.strip_prefix("org.postgresql.ssl.") {
        Some("LibPQFactory" | "jdbc4.LibPQFactory") => {}
        Some("NonValidatingFactory") => url.has_trusting_factory = true,
        // This factory checks the certificate in every mode.
        Some("DefaultJavaSSLFactory") => verify_fully(url)?,
        _ => return Err(unsupported("leave it out, and name the server's CA as sslrootcert")),
    }
    Ok(())
}

fn verify_fully(url: &mut PostgresUrl) -> Result<()> {
    if url.ssl_mode.replace(SslMode::VerifyFull) == Some(SslMode::Disable) {
        return Err(Error::invalid("the URL also turns TLS off", "give only one of them"));
    }
    Ok(())
}

fn set_min_version(url: &mut PostgresUrl, text: &str) -> Result<()> {
    url.min_version = match text.to_ascii_lowercase().as_str() {
        "tlsv1" | "tlsv1.1" | "tlsv1.2" => None,
        "tlsv1.3" => Some(TlsVersion::V1_3),
        _ => return Err(unsupported("give TLSv1.2 or TLSv1.3")),
    };
    Ok(())
}

fn set_max_version(url: &mut PostgresUrl, text: &str) -> Result<()> {
    url.max_version = Some(match text.to_ascii_lowercase().as_str() {
        "tlsv1.2" => TlsVersion::V1_2,
        "tlsv1.3" => TlsVersion::V1_3,
        _ => return Err(unsupported("give TLSv1.2 or TLSv1.3")),
    });
    Ok(())
}

/// Accepts the plugins of AWS's JDBC wrapper that only monitor or route connections. `iam` generates
/// the password, so it is accepted only with a `password_file`.
fn check_plugins(url: &mut PostgresUrl, text: &str) -> Result<()> {
    const HARMLESS: &str = "auroraConnectionTracker auroraStaleDns connectTime driverMetaData efm \
        efm2 executionTime failover failover2 initialConnection logQuery readWriteSplitting";
    let is_fine = |plugin: &str| {
        HARMLESS.split(' ').any(|known| known == plugin)
            || plugin == "iam" && url.password_file.is_some()
    };
    if text.split(',').map(str::trim).all(is_fine) { Ok(()) } else { Err(unsupported(NO_PLUGIN)) }
}
