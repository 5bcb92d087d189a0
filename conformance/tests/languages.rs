//! Searches the sources of every language, and the manual's reference, for every option and error.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use toml::Table;

fn source(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Converts `max_hold` to `MaxHold`.
fn pascal(name: &str) -> String {
    let words = name.split('_').map(|word| word[..1].to_uppercase() + &word[1..]);
    words.collect::<String>().replace("Ttl", "TTL")
}

/// Converts `max_hold` to `maxHold`.
fn camel(name: &str) -> String {
    let pascal = pascal(name).replace("TTL", "Ttl");
    pascal[..1].to_lowercase() + &pascal[1..]
}

/// Returns the names of a lock's options, from the core's table.
fn options() -> BTreeSet<String> {
    let file = source("core/src/base/options.rs");
    let (_, table) = file.split_once("\nlock_options! {").unwrap();
    let rows = table.split_once("\n}").unwrap().0.lines().filter(|line| line.contains(" => "));
    let names = rows.map(|row| row.split_once(':').unwrap().0.trim().to_owned());
    // In other languages the first three are methods. The rest serve the drop-ins.
    let excluded =
        "adopt every campaign drop_in expiry token outage poll_interval attempt_timeout replaces";
    names.filter(|name| excluded.split(' ').all(|other| other != name)).collect()
}

#[test]
fn every_language_has_every_option_of_a_lock() {
    let options = options();
    assert!(options.contains("ttl") && options.len() >= 5, "{options:?}");
    for name in options {
        let (pascal, camel) = (pascal(&name), camel(&name));
        for (file, wanted) in [
            ("core/src/api/lock.rs", format!("pub fn {name}(")),
            ("core/src/api/blocking/lock.rs", format!("pub fn {name}(")),
            ("python/python/fencelock/client.py", format!("{name}:")),
            ("python/python/fencelock/aio/client.py", format!("{name}:")),
            ("node/lib/api/options.ts", format!("{camel}?:")),
            ("bindings/go/options.go", format!("func {pascal}(")),
            ("bindings/uniffi/src/options.rs", format!("pub {name}:")),
            (
                "bindings/jvm/fencelock/src/main/kotlin/io/github/fencelock/Lock.kt",
                format!("fun {camel}("),
            ),
            ("bindings/ruby/lib/fencelock/client.rb", format!("`{name}`")),
            ("include/fencelock.hpp", format!("Options &{name}(")),
            ("docs/reference/options.md", format!("\n| `{name}` | ")),
        ] {
            let sees_transactions = ["python", "uniffi", "jvm", "ruby", "docs"];
            if name == "until_commit" && !sees_transactions.iter().any(|it| file.contains(it)) {
                continue;
            }
            assert!(source(file).contains(&wanted), "{file} lacks the option {name}: {wanted}");
        }
    }
}

#[test]
fn every_language_has_every_error_by_its_number() {
    let list: Table = source("conformance/errors.toml").parse().unwrap();
    let (go, jvm, ruby) = (
        source("bindings/go/error.go"),
        source("bindings/jvm/fencelock/src/main/kotlin/io/github/fencelock/Error.kt"),
        source("bindings/ruby/lib/fencelock/error.rb"),
    );
    let listed = |text: &str, from: &str, to: &str| -> Vec<String> {
        let start = text.find(from).unwrap() + from.len();
        let end = start + text[start..].find(to).unwrap();
        let words =
            text[start..end].split(',').map(|word| word.trim().trim_end_matches(';').to_owned());
        words.filter(|word| !word.is_empty()).collect()
    };
    let by_number = listed(&ruby, "KINDS = [", "]");
    let engine = source("bindings/go/internal/engine/engine.go");
    let (_, codes) = engine.split_once("const (\n\tTimeout = iota + 1\n").unwrap();
    let go_codes: Vec<&str> = ["Timeout"].into_iter().chain(codes.lines().map(str::trim)).collect();
    let go_losses = listed(&go, "lossNames = [...]string{", "}");
    let reference = source("docs/reference/errors.md");
    for (kind, entry) in list["kind"].as_table().unwrap() {
        let name = |language: &str| entry[language].as_str().unwrap().to_owned();
        let code = usize::try_from(entry["code"].as_integer().unwrap()).unwrap();
        let row = format!("| {code} | `{kind}` |");
        assert!(reference.contains(&row), "docs/reference/errors.md lacks the row: {row}");
        let camel: String =
            kind.split('_').map(|word| word[..1].to_uppercase() + &word[1..]).collect();
        for (language, by_rule) in [
            ("python", format!("{camel}Error")),
            ("jvm", format!("{camel}Exception")),
            ("go", format!("Err{camel}")),
            ("c", format!("FENCELOCK_{}", kind.to_uppercase())),
            ("rust", camel),
        ] {
            let actual = name(language);
            assert!(
                actual == by_rule || reference.contains(&format!("`{actual}`")),
                "docs/reference/errors.md lacks the irregular name {actual}"
            );
        }
        let spaced = format!("engine.{}:", go_codes[code - 1]);
        let mapped = go.lines().find(|line| line.trim_start().starts_with(&spaced)).unwrap();
        assert!(mapped.ends_with(&format!(" {},", name("go"))), "{mapped}");
        let class = &jvm[jvm.find(&format!("public class {}", name("jvm"))).unwrap()..];
        let constructor = &class[..class.find(" : FencelockException(message, ").unwrap() + 40];
        assert!(
            constructor.contains(&format!("FencelockException(message, {code})")),
            "{constructor}"
        );
        assert_eq!(by_number[code - 1], name("ruby"));
    }
    let losses = listed(&ruby, "LOSSES = [nil, ", "]");
    for (name, entry) in list["loss"].as_table().unwrap() {
        let code = usize::try_from(entry["code"].as_integer().unwrap()).unwrap();
        assert_eq!(losses[code - 1], format!(":{name}"));
        assert_eq!(go_losses[code], format!("\"{name}\""));
        assert!(jvm.contains(&format!("    {},\n", name.to_uppercase())), "{name}");
        assert!(
            reference.contains(&format!("| `{name}` |")),
            "docs/reference/errors.md lacks {name}"
        );
    }
}

#[test]
fn the_reference_has_every_parameter_of_a_url() {
    let reference = source("docs/reference/urls.md");
    let start = reference.find("## URL parameters").unwrap();
    let end = start + reference[start..].find("## Parameters of other").unwrap();
    let parameters = source("core/src/base/url/parameters.rs");
    let (_, ours) = parameters.split_once("const OWN_PARAMETERS: &[&str] = &[").unwrap();
    let (ours, _) = ours.split_once("];").unwrap();
    let names: Vec<_> = ours.split('"').skip(1).step_by(2).collect();
    assert!(names.contains(&"db") && names.len() >= 19, "{names:?}");
    for name in names {
        let wanted = format!("`{name}`");
        assert!(reference[start..end].contains(&wanted), "docs/reference/urls.md lacks {wanted}");
    }
}
