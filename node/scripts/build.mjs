// Builds the native module with cargo, and compiles the TypeScript. `--native`, `--lib` or `--test` builds only that part.
// A part that is current is left alone.

import { execFileSync } from "node:child_process";
import { copyFileSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { buildSync } from "esbuild";
import { here, isCurrent, profile, removeNativeModules, writeStamp } from "./stamps.mjs";

const dist = join(here, "dist");
const modules = join(here, "..", "bindings", "wasm");

/** Runs a tool from node_modules in the package's folder. The wrappers in `.bin` would need a shell on Windows. */
function run(program, ...args) {
    const folder = join(here, "node_modules", { napi: "@napi-rs/cli", tsc: "typescript" }[program]);
    const { bin } = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));
    execFileSync(process.execPath, [join(folder, bin[program]), ...args], { cwd: here, stdio: "inherit" });
}

/** Lets the compiled CommonJS load Node's own modules without `require`, which a bundle in the format of an ES module lacks. */
function rewriteBuiltinRequires() {
    for (const name of readdirSync(dist, { recursive: true }).filter((name) => name.endsWith(".js"))) {
        const source = readFileSync(join(dist, name), "utf8");
        const rewritten = source.replaceAll(/require\(("node:[\w/]+")\)/g, "process.getBuiltinModule($1)");
        writeFileSync(join(dist, name), rewritten);
    }
}

/** Writes the file that `lib/wasm/embedded.d.ts` declares. */
function writeEmbedded() {
    const entryPoints = [join(dist, "wasm", "standby-thread.js")];
    const options = { absWorkingDir: here, bundle: true, platform: "node", target: "node26", write: false };
    const [standbyThread] = buildSync({ entryPoints, ...options }).outputFiles;
    const lines = [
        `exports.MODULE_BASE64 = "${readFileSync(join(modules, "fencelock.wasm"), "base64")}";`,
        `exports.STANDBY_THREAD_SOURCE = ${JSON.stringify(standbyThread.text)};`,
    ];
    writeFileSync(join(dist, "wasm", "embedded.js"), `${lines.join("\n")}\n`);
}

function buildNative() {
    removeNativeModules();
    // The declarations are committed; scripts/lint/lint.sh reports when they are stale.
    const declarations = ["--no-js", "--dts", "lib/native.d.ts", "--no-dts-cache"];
    // napi would look for a folder `dev`, which cargo calls `debug`.
    const choice = profile === "dev" ? [] : ["--profile", profile];
    run("napi", "build", ...choice, "--platform", ...declarations, "--", "--locked");
}

function buildLib() {
    rmSync(dist, { recursive: true, force: true });
    run("tsc", "-p", "tsconfig.build.json");
    for (const name of ["index.mjs", "index.d.mts", "native.d.ts", "drop-ins/redlock.mjs", "drop-ins/redlock.d.mts"]) {
        copyFileSync(join(here, "lib", name), join(dist, name));
    }
    copyFileSync(join(modules, "fencelock-redis.wasm"), join(dist, "fencelock-redis.wasm"));
    rewriteBuiltinRequires();
    writeEmbedded();
}

function buildTest() {
    rmSync(join(here, "build", "test"), { recursive: true, force: true });
    run("tsc", "-p", "tsconfig.json");
}

const BUILDS = { native: buildNative, lib: buildLib, test: buildTest };
const only = process.argv[2]?.replace("--", "");
for (const part of only ? [only] : ["native", "lib"]) {
    if (!isCurrent(part)) {
        console.log(`== building the Node package (${part})`);
        BUILDS[part]();
        writeStamp(part);
    }
}
