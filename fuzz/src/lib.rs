//! The fuzz targets. Each takes any bytes, and panics if an invariant is broken. `make test-rest`
//! replays the corpus (`corpus/`, one folder per target), and `make fuzz` looks for new inputs.

mod bytes;
mod c_calls;
mod chain;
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

/// A fuzz target, which panics if its input breaks an invariant.
pub type Target = fn(&[u8]);

/// Every target with its name, which is also the name of its corpus folder.
pub const TARGETS: [(&str, Target); 12] = [
    ("c_calls", c_calls::run),
    ("chain", chain::run),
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
