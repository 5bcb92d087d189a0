//! The last release's API with its exact types, to check that programs written for it still compile and run.
#![cfg(feature = "embedded")]

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;
use std::time::Duration;

use fencelock::fenced::{self, Fenced, ScriptCall};
use fencelock::measurements::{self, Instrument, Measurement};
use fencelock::{
    Acquire, AcquireAll, Client, ClientOptions, Credentials, Election, Error, ErrorDetail,
    ErrorKind, Every, FencedFile, Holder, Inspection, LeaderWatch, Lease, Lock, Locks, LossReason,
    Once, Pem, Result, TlsVersion, TryAcquire, Waiter, blocking,
};

use crate::common::HANG_LIMIT;

/// Has the compiler compare functions with their released types.
macro_rules! released {
    ($($function:path: $type:ty;)+) => { $(const _: $type = $function;)+ };
}

type Interrupt<'a> = Option<&'a mut (dyn FnMut() -> bool + Send)>;
type Text = &'static str;
type Words<'a> = Vec<&'a [u8]>;
type FetchCredentials = fn() -> Result<Credentials, String>;

// A private field can take an auto trait away.
const fn assert_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
const _: () = assert_unwind_safe::<ClientOptions>();

released! {
    Client::lazy: fn(&str, ClientOptions) -> Result<Client>;
    Client::lock: fn(&Client, Text) -> Lock;
    Client::lock_all: fn(&Client, Vec<Lock>) -> Locks;
    Client::election: fn(&Client, Text) -> Election;
    Client::once: fn(&Client, &str, &str) -> Once;
    Client::server: fn(&Client) -> String;
    Client::prefix: fn(&Client) -> &str;
    Lock::ttl: fn(Lock, Duration) -> Lock;
    Lock::renew: fn(Lock, bool) -> Lock;
    Lock::max_hold: fn(Lock, Duration) -> Lock;
    Lock::label: fn(Lock, Text) -> Lock;
    Lock::linger: fn(Lock, Duration) -> Lock;
    Lock::min_replicas: fn(Lock, u32) -> Lock;
    Lock::shared: fn(Lock, bool) -> Lock;
    Lock::slots: fn(Lock, u32) -> Lock;
    Lock::name: fn(&Lock) -> &str;
    Lock::check: fn(&Lock) -> Result<()>;
    Lock::acquire: fn(&Lock) -> Acquire;
    Lock::try_acquire: fn(&Lock) -> TryAcquire;
    TryAcquire::within: fn(TryAcquire, Duration) -> TryAcquire;
    Acquire::timeout: fn(Acquire, Duration) -> Acquire;
    Locks::acquire: fn(&Locks) -> AcquireAll;
    AcquireAll::timeout: fn(AcquireAll, Duration) -> AcquireAll;
    Lease::name: fn(&Lease) -> &str;
    Lease::fence: fn(&Lease) -> u64;
    Lease::slot: fn(&Lease) -> u16;
    Lease::replicas: fn(&Lease) -> u32;
    Lease::is_held: fn(&Lease) -> bool;
    Lease::remaining: fn(&Lease) -> Duration;
    Lease::loss: fn(&Lease) -> Option<LossReason>;
    Lease::check: fn(&Lease) -> Result<()>;
    Lease::abandon: fn(&Lease);
    Election::label: fn(Election, Text) -> Election;
    Election::ttl: fn(Election, Duration) -> Election;
    Election::campaign: fn(&Election) -> Acquire;
    Once::ttl: fn(Once, Duration) -> Once;
    Once::label: fn(Once, Text) -> Once;
    Once::min_replicas: fn(Once, u32) -> Once;
    Once::keep: fn(Once, Duration) -> Once;
    Once::timeout: fn(Once, Duration) -> Once;
}

released! {
    blocking::Client::connect: fn(&str) -> Result<blocking::Client>;
    blocking::Client::connect_with: fn(&str, ClientOptions) -> Result<blocking::Client>;
    blocking::Client::connect_env: fn() -> Result<blocking::Client>;
    blocking::Client::lazy: fn(&str, ClientOptions) -> Result<blocking::Client>;
    blocking::Client::lock: fn(&blocking::Client, Text) -> blocking::Lock;
    blocking::Client::lock_all: fn(&blocking::Client, Vec<blocking::Lock>) -> blocking::Locks;
    blocking::Client::election: fn(&blocking::Client, Text) -> blocking::Election;
    blocking::Client::once: fn(&blocking::Client, &str, &str) -> blocking::Once;
    blocking::Client::inspect: fn(&blocking::Client, &str) -> Result<Inspection>;
    blocking::Client::inspect_with: fn(&blocking::Client, &str, Interrupt<'_>) -> Result<Inspection>;
    blocking::Client::list: fn(&blocking::Client, &str, usize) -> Result<Vec<Inspection>>;
    blocking::Client::force_release: fn(&blocking::Client, &str) -> Result<bool>;
    blocking::Client::close: fn(&blocking::Client);
    blocking::Client::close_within: fn(&blocking::Client, Duration);
    blocking::Client::server: fn(&blocking::Client) -> String;
    blocking::Client::prefix: fn(&blocking::Client) -> &str;
    blocking::Lock::ttl: fn(blocking::Lock, Duration) -> blocking::Lock;
    blocking::Lock::renew: fn(blocking::Lock, bool) -> blocking::Lock;
    blocking::Lock::max_hold: fn(blocking::Lock, Duration) -> blocking::Lock;
    blocking::Lock::label: fn(blocking::Lock, Text) -> blocking::Lock;
    blocking::Lock::linger: fn(blocking::Lock, Duration) -> blocking::Lock;
    blocking::Lock::min_replicas: fn(blocking::Lock, u32) -> blocking::Lock;
    blocking::Lock::shared: fn(blocking::Lock, bool) -> blocking::Lock;
    blocking::Lock::slots: fn(blocking::Lock, u32) -> blocking::Lock;
    blocking::Lock::name: fn(&blocking::Lock) -> &str;
    blocking::Lock::check: fn(&blocking::Lock) -> Result<()>;
    blocking::Lock::acquire: fn(&blocking::Lock) -> Result<blocking::Lease>;
    blocking::Lock::acquire_timeout: fn(&blocking::Lock, Duration) -> Result<blocking::Lease>;
    blocking::Lock::acquire_with:
        fn(&blocking::Lock, Option<Duration>, Interrupt<'_>) -> Result<blocking::Lease>;
    blocking::Lock::try_acquire: fn(&blocking::Lock) -> Result<Option<blocking::Lease>>;
    blocking::Lock::try_acquire_with:
        fn(&blocking::Lock, Option<Duration>, Interrupt<'_>) -> Result<Option<blocking::Lease>>;
    blocking::Lease::name: fn(&blocking::Lease) -> &str;
    blocking::Lease::fence: fn(&blocking::Lease) -> u64;
    blocking::Lease::slot: fn(&blocking::Lease) -> u16;
    blocking::Lease::replicas: fn(&blocking::Lease) -> u32;
    blocking::Lease::is_held: fn(&blocking::Lease) -> bool;
    blocking::Lease::remaining: fn(&blocking::Lease) -> Duration;
    blocking::Lease::loss: fn(&blocking::Lease) -> Option<LossReason>;
    blocking::Lease::check: fn(&blocking::Lease) -> Result<()>;
    blocking::Lease::on_lost: fn(&blocking::Lease, fn(LossReason));
    blocking::Lease::renew: fn(&blocking::Lease) -> Result<()>;
    blocking::Lease::release: fn(&blocking::Lease) -> Result<()>;
    blocking::Lease::abandon: fn(&blocking::Lease);
    blocking::Locks::acquire: fn(&blocking::Locks) -> Result<Vec<blocking::Lease>>;
    blocking::Locks::acquire_timeout:
        fn(&blocking::Locks, Duration) -> Result<Vec<blocking::Lease>>;
    blocking::Locks::try_acquire: fn(&blocking::Locks) -> Result<Option<Vec<blocking::Lease>>>;
    blocking::Election::label: fn(blocking::Election, Text) -> blocking::Election;
    blocking::Election::ttl: fn(blocking::Election, Duration) -> blocking::Election;
    blocking::Election::campaign: fn(&blocking::Election) -> Result<blocking::Lease>;
    blocking::Election::leader: fn(&blocking::Election) -> Result<Option<Holder>>;
    blocking::Once::ttl: fn(blocking::Once, Duration) -> blocking::Once;
    blocking::Once::label: fn(blocking::Once, Text) -> blocking::Once;
    blocking::Once::min_replicas: fn(blocking::Once, u32) -> blocking::Once;
    blocking::Once::keep: fn(blocking::Once, Duration) -> blocking::Once;
    blocking::Once::timeout: fn(blocking::Once, Duration) -> blocking::Once;
}

released! {
    ClientOptions::new: fn() -> ClientOptions;
    ClientOptions::prefix: fn(ClientOptions, Text) -> ClientOptions;
    ClientOptions::connect_timeout: fn(ClientOptions, Duration) -> ClientOptions;
    ClientOptions::response_timeout: fn(ClientOptions, Duration) -> ClientOptions;
    ClientOptions::tls_ca: fn(ClientOptions, Pem) -> ClientOptions;
    ClientOptions::tls_cert: fn(ClientOptions, Pem) -> ClientOptions;
    ClientOptions::tls_key: fn(ClientOptions, Pem) -> ClientOptions;
    ClientOptions::tls_server_name: fn(ClientOptions, Text) -> ClientOptions;
    ClientOptions::tls_min_version: fn(ClientOptions, TlsVersion) -> ClientOptions;
    ClientOptions::danger_accept_invalid_certs: fn(ClientOptions, bool) -> ClientOptions;
    Pem::file: fn(Text) -> Pem;
    Pem::text: fn(Text) -> Pem;
    TlsVersion::parse: fn(&str) -> Result<TlsVersion>;
    ErrorKind::code: fn(ErrorKind) -> i32;
    ErrorKind::name: fn(ErrorKind) -> Text;
    LossReason::name: fn(LossReason) -> Text;
    Error::kind: fn(&Error) -> ErrorKind;
    Error::lock: fn(&Error) -> Option<&str>;
    Error::is_retryable: fn(&Error) -> bool;
    Error::is_ambiguous: fn(&Error) -> bool;
    Error::loss: fn(&Error) -> Option<LossReason>;
    fencelock::resolve_url: fn(Option<&str>) -> Result<String>;
}

released! {
    Lock::group: fn(Lock, Text) -> Lock;
    Lock::confirm_release: fn(Lock, bool) -> Lock;
    Lease::waited: fn(&Lease) -> Duration;
    blocking::Client::waiters: fn(&blocking::Client, &str) -> Result<Vec<Waiter>>;
    blocking::Lock::group: fn(blocking::Lock, Text) -> blocking::Lock;
    blocking::Lock::confirm_release: fn(blocking::Lock, bool) -> blocking::Lock;
    blocking::Lease::waited: fn(&blocking::Lease) -> Duration;
    blocking::Lease::leave: fn(&blocking::Lease) -> Result<()>;
    blocking::Lease::abandon_for: fn(&blocking::Lease, Duration) -> Result<()>;
    measurements::subscribe: fn(fn(&Measurement));
    Measurement::instrument: fn(&Measurement) -> Instrument;
    Measurement::value: fn(&Measurement) -> f64;
    Instrument::name: fn(Instrument) -> Text;
    Instrument::description: fn(Instrument) -> Text;
    Instrument::unit: fn(Instrument) -> Text;
    Instrument::kind: fn(Instrument) -> measurements::Kind;
}

released! {
    Lock::outlast_outage: fn(Lock, bool) -> Lock;
    Election::group: fn(Election, Text) -> Election;
    Election::outlast_outage: fn(Election, bool) -> Election;
    Election::watch: fn(&Election) -> LeaderWatch;
    Once::group: fn(Once, Text) -> Once;
    blocking::Client::adopt: fn(&blocking::Client, &str) -> Result<blocking::Lease>;
    blocking::Lock::adopt: fn(&blocking::Lock, &str) -> Result<blocking::Lease>;
    blocking::Lock::outlast_outage: fn(blocking::Lock, bool) -> blocking::Lock;
    blocking::Lease::detach: fn(&blocking::Lease, Option<Duration>) -> Result<String>;
    blocking::Election::group: fn(blocking::Election, Text) -> blocking::Election;
    blocking::Election::outlast_outage: fn(blocking::Election, bool) -> blocking::Election;
    blocking::Election::watch: fn(&blocking::Election) -> blocking::LeaderWatch;
    blocking::LeaderWatch::changed: fn(&mut blocking::LeaderWatch) -> Result<Option<Holder>>;
    blocking::Once::group: fn(blocking::Once, Text) -> blocking::Once;
    Credentials::new: fn(Text, Text) -> Credentials;
    ClientOptions::credentials: fn(ClientOptions, FetchCredentials) -> ClientOptions;
    Error::detail: fn(&Error) -> Option<ErrorDetail>;
    ErrorDetail::name: fn(ErrorDetail) -> Text;
    fencelock::detached_name: fn(&str) -> Result<String>;
}

released! {
    Lease::fenced: fn(&Lease) -> Fenced<'_>;
    Lease::fenced_file: fn(&Lease, Text) -> Result<FencedFile>;
    blocking::Lease::fenced: fn(&blocking::Lease) -> Fenced<'_>;
    blocking::Lease::fenced_file: fn(&blocking::Lease, Text) -> Result<FencedFile>;
    Fenced::with_fence: fn(Text, u64) -> Fenced<'static>;
    Fenced::mark: fn(Fenced<'static>, Text) -> Fenced<'static>;
    Fenced::script_call: fn(&Fenced<'static>, &[Words<'_>]) -> Result<ScriptCall>;
    Fenced::check_status: fn(&Fenced<'static>, i64, &str) -> Result<()>;
    fenced::SOURCE: Text;
    fenced::sha1: fn() -> Text;
    FencedFile::with_fence: fn(Text, u64) -> Result<FencedFile>;
    FencedFile::path: fn(&FencedFile) -> &Path;
    FencedFile::read: fn(&FencedFile) -> Result<Option<Vec<u8>>>;
    FencedFile::replace: fn(&FencedFile, &[u8]) -> Result<()>;
}

released! {
    Client::default_ttl: fn(&Client) -> Duration;
    Client::every: fn(&Client, &str, Duration) -> Every;
    Every::ttl: fn(Every, Duration) -> Every;
    Every::max_hold: fn(Every, Duration) -> Every;
    Every::label: fn(Every, Text) -> Every;
    Every::group: fn(Every, Text) -> Every;
    blocking::Client::default_ttl: fn(&blocking::Client) -> Duration;
    blocking::Client::every: fn(&blocking::Client, &str, Duration) -> blocking::Every;
    blocking::Every::ttl: fn(blocking::Every, Duration) -> blocking::Every;
    blocking::Every::max_hold: fn(blocking::Every, Duration) -> blocking::Every;
    blocking::Every::label: fn(blocking::Every, Text) -> blocking::Every;
    blocking::Every::group: fn(blocking::Every, Text) -> blocking::Every;
}
const _: fn(&blocking::Every) -> Result<Option<u8>> = |job| job.run(|_: &blocking::Lease| Ok(7));

released! {
    Error::holder: fn(&Error) -> Option<&Holder>;
    Error::inspection: fn(&Error) -> Option<&Inspection>;
}

#[cfg(feature = "redis")]
mod with_the_redis_crate {
    use fencelock::Error;
    use fencelock::fenced::{Fenced, RunError};
    use redis::{Cmd, ConnectionLike, RedisError, Value};

    type Replies = Result<Vec<Value>, RunError>;

    released! {
        Fenced::run: fn(&Fenced<'static>, &mut dyn ConnectionLike, &[Cmd]) -> Replies;
        RunError::from: fn(Error) -> RunError;
        RunError::Lock: fn(Error) -> RunError;
        RunError::Redis: fn(RedisError) -> RunError;
    }
    const _: fn(Error, Vec<Value>) -> RunError =
        |error, replies| RunError::Command { error, replies };
    const _: fn(&Fenced<'_>, &[Cmd]) -> Replies = |fenced, commands| {
        futures_executor::block_on(fenced.run_async(commands, async |_: Cmd| Ok(Vec::new())))
    };
}

#[cfg(feature = "metrics")]
released! { measurements::report_to_metrics: fn(); }
#[cfg(feature = "postgres")]
released! { fencelock::postgres_schema: fn() -> String; }
#[cfg(feature = "redis")]
released! { fencelock::url_of: fn(&redis::Client) -> Result<String>; }

const _: fn(Waiter) -> (String, String, Option<Duration>) =
    |waiter| (waiter.id, waiter.label, waiter.waited);
const _: fn(ScriptCall) -> [Vec<Vec<u8>>; 2] = |call| [call.keys, call.args];
const _: [ErrorDetail; 2] = [ErrorDetail::NoPermission, ErrorDetail::OpenTransaction];
const _: [Duration; 3] = [fencelock::MIN_TTL, fencelock::MAX_TTL, fencelock::DEFAULT_TTL];
const _: (usize, Text) = (fencelock::MAX_NAME_BYTES, fencelock::URL_VARIABLE);

/// Async functions can't be listed in `released!`, as their futures' types have no names.
#[tokio::test]
async fn async_functions_keep_their_released_types() {
    let options = ClientOptions::new().prefix("released:");
    let client: Client = Client::connect_with("memory:released", options).await.unwrap();
    let other: Client = Client::connect("memory:released").await.unwrap();
    let lock: Lock = client.lock("a").ttl(5 * HANG_LIMIT);
    let lease: Lease = lock.acquire().timeout(HANG_LIMIT).await.unwrap();
    let none: Option<Lease> = lock.try_acquire().await.unwrap();
    assert!(none.is_none());
    let seen: Inspection = client.inspect("a").await.unwrap();
    let holder: Holder = seen.holder.unwrap();
    let released: (bool, String, Option<u64>) = (holder.foreign, holder.id, holder.fence);
    assert!(!released.0 && !released.1.is_empty() && released.2 == Some(lease.fence()));
    let times: [Option<Duration>; 2] = [holder.ttl, holder.remaining];
    assert!(times.iter().all(Option::is_some));
    let label: String = holder.label;
    assert!(label.ends_with(&format!(" pid={}", std::process::id())), "{label}");
    assert_eq!((holder.slot, seen.waiters), (0_u16, 0_u64));
    assert_eq!((seen.name.as_str(), seen.holders.len()), ("a", 1));
    assert_eq!(lease.guard(async { 7 }).await.unwrap(), 7);
    let _: () = lease.renew().await.unwrap();
    let _: () = lease.release().await.unwrap();
    let worked: Result<u64> = lock.with(async |lease: &Lease| Ok(lease.fence())).await;
    let waited: Result<u64> = lock.acquire().with(async |lease: &Lease| Ok(lease.fence())).await;
    assert!(worked.unwrap() < waited.unwrap());
    let _: () = lock.acquire().await.unwrap().leave().await.unwrap();
    let kept: Lease = client.lock("d").acquire().await.unwrap();
    let _: () = kept.abandon_for(Duration::from_secs(1)).await.unwrap();
    let text: String = lock.acquire().await.unwrap().detach(None).await.unwrap();
    let adopted: Lease = lock.adopt(&text).await.unwrap();
    let text: String = adopted.detach(Some(fencelock::MAX_TTL)).await.unwrap();
    let adopted: Lease = client.adopt(&text).await.unwrap();
    let first: Option<Holder> = client.election("a").watch().changed().await.unwrap();
    assert_eq!(first.unwrap().fence, Some(adopted.fence()));
    let both = client.lock_all([client.lock("b"), client.lock("c")]);
    let leases: Vec<Lease> = both.acquire().await.unwrap();
    let taken: Option<Vec<Lease>> = both.try_acquire().await.unwrap();
    assert!(leases.len() == 2 && taken.is_none());
    let leader: Option<Holder> = client.election("e").leader().await.unwrap();
    assert!(leader.is_none());
    let ran: Result<Option<u8>> = client.once("job", "1").run(async |_: &Lease| Ok(7)).await;
    assert_eq!(ran.unwrap(), Some(7));
    let ran: Result<Option<u8>> =
        client.every("job", HANG_LIMIT).run(async |_: &Lease| Ok(8)).await;
    assert_eq!(ran.unwrap(), Some(8));
    let was_held: bool = client.force_release("b").await.unwrap();
    assert!(was_held);
    let reason: LossReason = leases[0].lost().await;
    assert_eq!(reason, LossReason::Refused);
    let _: () = client.close().await;
    let _: () = other.close_within(Duration::ZERO).await;
}

/// With a second `From` for `Error`, even a private one, the compiler can't infer the block's error.
#[test]
fn a_question_mark_infers_the_error_of_a_block() {
    let connect = || -> Result<()> {
        let block = async {
            Client::lazy("nonsense", ClientOptions::new())?;
            Ok(())
        };
        futures_executor::block_on(block)?;
        Ok(())
    };
    assert_eq!(connect().unwrap_err().kind(), ErrorKind::InvalidArgument);
}
