// Brings the package up to date with its sources, before it is packed or installed from a folder or a git URL. No dependency may be
// installed yet, so this uses only Node. Package managers differ in whether they run `prepare` or `prepack`, so it is both.
// All output goes to stderr, as programs read the stdout of `npm pack`.

import { spawnSync } from "node:child_process";
import { copyFileSync, existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { hashFile, here, isCurrent, removeNativeModules } from "./stamps.mjs";

// Yarn's Plug'n'Play adds a loader to NODE_OPTIONS, which would hide the tools in node_modules.
const env = process.versions.pnp ? { ...process.env, NODE_OPTIONS: "" } : process.env;
const OPTIONS = { cwd: here, env, stdio: ["ignore", 2, 2] };

function exitOnFailure({ status }, message) {
    if (status !== 0) {
        console.error(`fencelock: ${message}`);
        process.exit(1);
    }
}

/** Whether cargo can build the native module. If not, tells the user what that means. */
function checkRust() {
    const [, oldest] = /^rust-version = "1\.(\d+)/m.exec(readFileSync(join(here, "../Cargo.toml"), "utf8"));
    const { stdout } = spawnSync("cargo", ["--version"], { cwd: here, encoding: "utf8" });
    if (Number(/cargo 1\.(\d+)/.exec(stdout)?.[1]) >= Number(oldest)) {
        return true;
    }
    console.error(
        `fencelock: the PATH has no Rust 1.${oldest} or later, so the package will use WebAssembly, which has no locks on files. ` +
            "For the native module, run `rustup update` or install https://rustup.rs, and repeat this in a new shell.",
    );
    return false;
}

/** Installs the build's tools by npm, whichever package manager has called us: only npm reads their lock file. */
function installTools() {
    const stamp = "node_modules/.stamp";
    if (hashFile(stamp) === hashFile("package-lock.json") && existsSync(join(here, "node_modules/typescript"))) {
        return;
    }
    // Without `--ignore-scripts`, npm would run this script again.
    const words = ["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"];
    // npm inherits the options of the user's command, such as `npm pack --dry-run`.
    words.push("--include=dev", "--include=optional", "--no-dry-run", "--no-global", "--no-json");
    const caller = process.env.npm_execpath ?? "";
    // On Windows, npm is a batch file, which needs a shell.
    const done = caller.endsWith("npm-cli.js")
        ? spawnSync(process.execPath, [caller, ...words], OPTIONS)
        : spawnSync(`npm ${words.join(" ")}`, { ...OPTIONS, shell: true });
    exitOnFailure(done, "`npm ci` failed. The build needs npm on the PATH, also under pnpm and Yarn.");
    copyFileSync(join(here, "package-lock.json"), join(here, stamp));
}

function build(part, failure) {
    installTools();
    exitOnFailure(spawnSync(process.execPath, [join(here, "scripts/build.mjs"), `--${part}`], OPTIONS), failure);
}

/** The WebAssembly modules are committed, so a local change of the core does not reach them by itself. */
function warnOfStaleModules() {
    const sources = readFileSync(join(here, "../bindings/wasm/sources.sha256"), "utf8").matchAll(/^(\w+) +(.+)$/gm);
    const changed = [...sources].find(([, hash, path]) => hashFile(join("..", path)) !== hash);
    if (changed) {
        console.error(`fencelock: the WebAssembly module lacks a change of ${changed[2]}; run \`make generated\`.`);
    }
}

// A test run has put its own native module into place, and other suites are using it.
if (!process.env.FENCELOCK_PREBUILT && !isCurrent("native")) {
    if (process.env.FENCELOCK_MODULE !== "wasm" && checkRust()) {
        build("native", "the native module could not be built. Set FENCELOCK_MODULE=wasm to do without it.");
    } else {
        removeNativeModules();
    }
}
if (!isCurrent("lib")) {
    build("lib", "the TypeScript could not be compiled.");
}
warnOfStaleModules();
