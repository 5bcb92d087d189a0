// Builds the native module with cargo, and compiles the TypeScript. `--native`, `--lib` or `--test` builds only that part.

import { execFileSync } from "node:child_process";
import { copyFileSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const here = fileURLToPath(new URL("..", import.meta.url));
const only = process.argv[2];

/** Runs a tool from node_modules in the package's folder. The wrappers in `.bin` would need a shell on Windows. */
function run(program, ...args) {
    const folder = join(here, "node_modules", { napi: "@napi-rs/cli", tsc: "typescript" }[program]);
    const { bin } = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));
    execFileSync(process.execPath, [join(folder, bin[program]), ...args], { cwd: here, stdio: "inherit" });
}

if (only === undefined || only === "--native") {
    // The declarations are committed; scripts/lint/lint.sh reports when they are stale.
    const declarations = ["--no-js", "--dts", "lib/native.d.ts", "--no-dts-cache"];
    const profile = process.env.FENCELOCK_PROFILE ?? "release";
    // napi would look for a folder `dev`, which cargo calls `debug`.
    const choice = profile === "dev" ? [] : ["--profile", profile];
    run("napi", "build", ...choice, "--platform", ...declarations, "--", "--locked");
}
if (only === undefined || only === "--lib") {
    rmSync(join(here, "dist"), { recursive: true, force: true });
    run("tsc", "-p", "tsconfig.build.json");
    for (const name of ["index.mjs", "index.d.mts", "native.d.ts", "drop-ins/redlock.mjs", "drop-ins/redlock.d.mts"]) {
        copyFileSync(join(here, "lib", name), join(here, "dist", name));
    }
    for (const name of ["fencelock.wasm", "fencelock-redis.wasm"]) {
        copyFileSync(join(here, "..", "bindings", "wasm", name), join(here, "dist", name));
    }
}
if (only === "--test") {
    rmSync(join(here, "build", "test"), { recursive: true, force: true });
    run("tsc", "-p", "tsconfig.json");
}
