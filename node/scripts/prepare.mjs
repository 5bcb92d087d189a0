// Builds the package. npm runs this script for `npm install ./node`, for a git URL and in the folder itself, possibly before any
// dependency is installed, so it uses only Node. Published packages and tarballs are already built.

import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const here = fileURLToPath(new URL("..", import.meta.url));
const hasNative = readdirSync(here).some((name) => name.endsWith(".node"));
// Without Rust, the committed WebAssembly module runs the clients.
const buildsNative =
    !hasNative && process.env.FENCELOCK_MODULE !== "wasm" && spawnSync("cargo", ["--version"]).status === 0;

if (buildsNative || !existsSync(join(here, "dist", "index.mjs"))) {
    const npm = process.env.npm_execpath ? [process.execPath, process.env.npm_execpath] : ["npm"];
    const [program, ...first] = npm;
    // Without `--ignore-scripts`, npm would run this script again.
    const options = ["ci", "--ignore-scripts", "--include=dev", "--no-audit", "--no-fund", "--loglevel=error"];
    execFileSync(program, [...first, ...options], { cwd: here, stdio: "inherit" });
    const build = [join(here, "scripts", "build.mjs"), ...(buildsNative ? [] : ["--lib"])];
    execFileSync(process.execPath, build, { cwd: here, stdio: "inherit" });
}
