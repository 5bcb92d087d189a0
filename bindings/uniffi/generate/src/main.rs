//! Writes the Kotlin and Ruby that call `bindings/uniffi`, as the built library describes itself. With
//! `--check` it only says whether they are as it would write them.
//!
//! `scripts/build/uniffi.sh` builds both.

use std::path::Path;
use std::process::ExitCode;
use std::{env, fs};

use uniffi_bindgen::bindings::{GenerateOptions, TargetLanguage, generate_with_bindgen_paths};
use uniffi_bindgen::{BindgenPaths, BindgenPathsLayer};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// What is written, below `bindings/`.
const KOTLIN: &str =
    "jvm/fencelock/src/main/kotlin/io/github/fencelock/generated/fencelock_calls.kt";
const RUBY: &str = "ruby/lib/fencelock/fencelock_calls.rb";

/// Where `uniffi.toml` is.
struct Crate;

impl BindgenPathsLayer for Crate {
    fn get_crate_root(&self, _: &str) -> Option<camino::Utf8PathBuf> {
        Some(concat!(env!("CARGO_MANIFEST_DIR"), "/..").into())
    }
}

fn generate(library: &str, language: TargetLanguage, written: &str) -> Result<String> {
    let folder = env::temp_dir().join(format!("fencelock-generate-{}", std::process::id()));
    let mut paths = BindgenPaths::default();
    paths.add_layer(Crate);
    let options = GenerateOptions {
        languages: vec![language],
        source: library.into(),
        out_dir: folder.clone().try_into()?,
        config_override: None,
        format: false,
        crate_filter: None,
        metadata_no_deps: true,
    };
    generate_with_bindgen_paths(options, paths)?;
    let text = fs::read_to_string(folder.join(written))?;
    fs::remove_dir_all(folder)?;
    // Blanks at the ends of lines are all that no formatter need see here.
    Ok(text.lines().map(str::trim_end).collect::<Vec<_>>().join("\n") + "\n")
}

fn run() -> Result<bool> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let (library, is_check) = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [library] => (library, false),
        [library, "--check"] => (library, true),
        _ => return Err("usage: fencelock-generate LIBRARY [--check]".into()),
    };
    let bindings = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut is_current = true;
    for (language, written, target) in [
        (TargetLanguage::Kotlin, "io/github/fencelock/generated/fencelock_calls.kt", KOTLIN),
        (TargetLanguage::Ruby, "fencelock_calls.rb", RUBY),
    ] {
        // Ruby would say with -w how it is indented.
        let head = if target == RUBY { "# warn-indent: false\n" } else { "" };
        let text = head.to_owned() + &generate(library, language, written)?;
        let target = bindings.join(target);
        if fs::read_to_string(&target).is_ok_and(|found| found == text) {
            continue;
        }
        is_current = false;
        if is_check {
            eprintln!("{} is not as uniffi writes it: run make fmt", target.display());
        } else {
            fs::create_dir_all(target.parent().ok_or("no folder")?)?;
            fs::write(target, text)?;
        }
    }
    Ok(is_current || !is_check)
}

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
