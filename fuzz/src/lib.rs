//! What is fuzzed: each target takes any bytes, and panics where a promise is broken. The corpus
//! (`corpus/`, one folder a target) is replayed by `make test-rest`; `make fuzz` looks for more.

mod bytes;
mod c_calls;
mod line;
mod message;
mod name;
mod options;
mod postgres;
mod reply;
mod resp;
mod url;
mod wire;
mod zookeeper;

/// A target: panics if what it is fed breaks a promise.
pub type Target = fn(&[u8]);

/// Every target by its name, which its corpus's folder has, too.
pub const TARGETS: [(&str, Target); 11] = [
    ("c_calls", c_calls::run),
    ("line", line::run),
    ("message", message::run),
    ("name", name::run),
    ("options", options::run),
    ("postgres", postgres::run),
    ("reply", reply::run),
    ("resp", resp::run),
    ("url", url::run),
    ("wire", wire::run),
    ("zookeeper", zookeeper::run),
];
