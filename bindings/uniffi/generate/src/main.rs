//! Generates the Kotlin and Ruby bindings of `bindings/uniffi` from the built library's metadata.
//! With `--check` it only reports whether the generated files are up to date.
//!
//! `scripts/build/uniffi.sh` builds the library and this generator.

use std::path::Path;
use std::process::ExitCode;
use std::{env, fs};

use uniffi_bindgen::bindings::{GenerateOptions, TargetLanguage, generate_with_bindgen_paths};
use uniffi_bindgen::{BindgenPaths, BindgenPathsLayer};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The generated files, relative to `bindings/`.
const KOTLIN: &str =
    "jvm/fencelock/src/main/kotlin/io/github/fencelock/generated/fencelock_calls.kt";
const RUBY: &str = "ruby/lib/fencelock/fencelock_calls.rb";

/// Points uniffi at the crate that contains `uniffi.toml`.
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
        format: false,
        metadata_no_deps: true,
        ..GenerateOptions::default()
    };
    generate_with_bindgen_paths(options, paths)?;
    let text = fs::read_to_string(folder.join(written))?;
    fs::remove_dir_all(folder)?;
    // No formatter runs on the generated code, so strip trailing whitespace here.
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
        // With `-w`, Ruby would warn about the indentation of the generated code.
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
