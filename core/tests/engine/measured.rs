//! The Rust-only parts of measurements: listeners, the `metrics` crate, and `tracing` spans. The scenarios test the
//! values. Tests share this process, so each uses its own group.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fencelock::measurements::{self, Instrument, Measurement};
use fencelock::{Client, ClientOptions, blocking};
use futures_util::FutureExt;
use tracing_subscriber::fmt::format::FmtSpan;

fn has_group(measurement: &Measurement, group: &str) -> bool {
    measurement.attributes().any(|attribute| attribute == ("fencelock.group", group))
}

fn client(prefix: &str) -> blocking::Client {
    blocking::Client::connect_with("memory:", ClientOptions::new().prefix(prefix)).unwrap()
}

#[test]
fn a_late_listener_gets_the_current_gauge_and_a_panicking_one_is_harmless() {
    measurements::subscribe(|measurement| assert!(!has_group(measurement, "later"), "on purpose"));
    let lease = client("later:").lock("a").group("later").acquire().unwrap();
    let changes = Arc::new(Mutex::new(Vec::new()));
    let received = changes.clone();
    measurements::subscribe(move |measurement| {
        if measurement.instrument() == Instrument::ActiveLeases && has_group(measurement, "later") {
            assert!(measurement.attributes().any(|it| it == ("fencelock.backend", "memory")));
            received.lock().unwrap().push(measurement.value());
        }
    });
    lease.release().unwrap();
    assert_eq!(*changes.lock().unwrap(), [1.0, -1.0]);
}

#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl io::Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the lines containing `text` that `work` logs on this thread, including one per closed span.
fn logged(text: &str, work: impl FnOnce()) -> Vec<String> {
    let lines = Lines::default();
    let writer = lines.clone();
    let log = tracing_subscriber::fmt().with_ansi(false).with_span_events(FmtSpan::CLOSE);
    // With a single subscriber, `tracing` caches a span's interest from the first thread to reach it.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    tracing::subscriber::with_default(log.with_writer(move || writer.clone()).finish(), work);
    let all = String::from_utf8(lines.0.lock().unwrap().clone()).unwrap();
    all.lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
}

#[test]
fn a_job_and_an_election_have_their_groups() {
    let spans = logged("fencelock.acquire{", || {
        let client = client("recipes:");
        client
            .once("report", "monday")
            .group("reports")
            .run(|_| Ok::<_, fencelock::Error>(()))
            .unwrap();
        client.election("router").group("routers").campaign().unwrap().release().unwrap();
    });
    for group in ["reports", "routers"] {
        assert!(spans.iter().any(|span| span.contains(group)), "{group}: {spans:?}");
    }
}

#[test]
fn each_acquire_has_a_span_within_the_callers() {
    let mut fence = 0;
    let spans = logged("fencelock.acquire{", || {
        let _request = tracing::info_span!("request").entered();
        let lock = client("span:").lock("order-7").group("orders");
        let lease = lock.acquire().unwrap();
        fence = lease.fence();
        assert!(lock.try_acquire().unwrap().is_none());
        lock.acquire_timeout(Duration::from_millis(200)).unwrap_err();
        let other = Client::lazy("memory:", ClientOptions::new().prefix("span:")).unwrap();
        assert!(other.lock("order-7").group("orders").acquire().now_or_never().is_none());
    });
    let expected = [
        format!("fence={fence} fencelock.wait.duration=0.0 fencelock.outcome=\"acquired\""),
        "fencelock.outcome=\"busy\"".to_owned(),
        "error.type=\"acquire_timeout\" otel.status_code=\"ERROR\"".to_owned(),
        "fencelock.outcome=\"cancelled\"".to_owned(),
    ];
    assert_eq!(spans.len(), expected.len(), "{spans:#?}");
    let start =
        r#"request:fencelock.acquire{fencelock.lock.name="order-7" fencelock.group="orders""#;
    for (span, part) in spans.iter().zip(expected) {
        assert!(span.contains(start) && span.contains(&part), "{span} lacks {part}");
    }
}

/// Defines a recorder for one version of the crate `metrics`.
#[cfg(feature = "metrics")]
macro_rules! define_recorder {
    ($metrics:ident) => {
        use std::sync::{Arc, Mutex};

        use $metrics::{
            Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata,
            Recorder, SharedString, Unit,
        };

        pub(super) static CALLS: Mutex<Vec<String>> = Mutex::new(Vec::new());

        /// Records each update of a series that belongs to the test's group.
        struct Series(Key);

        impl Series {
            fn note(&self, call: &str) {
                let labels: Vec<_> = self.0.labels().map($metrics::Label::value).collect();
                if labels.contains(&"recorded") {
                    CALLS.lock().unwrap().push(format!(
                        "{} {} {call}",
                        self.0.name(),
                        labels.join(",")
                    ));
                }
            }
        }

        impl CounterFn for Series {
            fn increment(&self, value: u64) {
                self.note(&format!("+{value}"));
            }

            fn absolute(&self, _: u64) {}
        }

        impl GaugeFn for Series {
            fn increment(&self, value: f64) {
                self.note(&format!("by {value}"));
            }

            fn decrement(&self, _: f64) {}

            fn set(&self, _: f64) {}
        }

        impl HistogramFn for Series {
            fn record(&self, _: f64) {
                self.note("value");
            }
        }

        pub(super) struct TestRecorder;

        impl Recorder for TestRecorder {
            fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

            fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

            fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, _: SharedString) {
                CALLS.lock().unwrap().push(format!("{} in {unit:?}", name.as_str()));
            }

            fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
                Counter::from_arc(Arc::new(Series(key.clone())))
            }

            fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
                Gauge::from_arc(Arc::new(Series(key.clone())))
            }

            fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
                Histogram::from_arc(Arc::new(Series(key.clone())))
            }
        }
    };
}

#[cfg(feature = "metrics")]
mod crate_metrics {
    use super::{client, measurements};

    mod on_0_24 {
        define_recorder!(metrics);
    }

    mod on_0_25 {
        define_recorder!(metrics_0_25);
    }

    mod recipe {
        use metrics_0_25 as metrics;

        include!("../../../docs/examples/metrics.rs");
    }

    #[test]
    fn the_recorder_of_each_version_receives_each_measurement_once() {
        assert!(metrics::set_global_recorder(on_0_24::TestRecorder).is_ok());
        assert!(metrics_0_25::set_global_recorder(on_0_25::TestRecorder).is_ok());
        measurements::report_to_metrics();
        measurements::report_to_metrics();
        recipe::report_to_metrics();
        client("recorded:").lock("a").group("recorded").acquire().unwrap().release().unwrap();
        for (version, calls) in [("0.24", &on_0_24::CALLS), ("0.25", &on_0_25::CALLS)] {
            let calls = calls.lock().unwrap().clone();
            for call in [
                "fencelock.hold.duration in Some(Seconds)",
                "fencelock.losses memory,recorded,expired +0",
                "fencelock.acquires memory,recorded,acquired +1",
                "fencelock.lease.active memory,recorded by 1",
                "fencelock.lease.active memory,recorded by -1",
                "fencelock.hold.duration memory,recorded value",
            ] {
                let count = calls.iter().filter(|made| *made == call).count();
                assert_eq!(count, 1, "{call} on {version}: {calls:#?}");
            }
        }
    }
}
