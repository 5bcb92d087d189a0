// Records what each part of the package was built from, so that a part is built again exactly when it is stale.

import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

/** The package's folder. */
export const here = fileURLToPath(new URL("..", import.meta.url));
/** Cargo's profile for the native module. */
export const profile = process.env.FENCELOCK_PROFILE || "source";

const SETTINGS = ["package.json", "package-lock.json", "tsconfig.json", "tsconfig.build.json", "scripts/build.mjs"];
const CRATE = ["Cargo.toml", "build.rs", "src", "lib/native.d.ts"];
const WORKSPACE = [".cargo", "Cargo.toml", "Cargo.lock", "core/Cargo.toml", "core/src", "bindings/bridge"];

/** Each part's sources and its output, which something else may have changed or removed. */
const PATHS = {
    native: () => [...CRATE, ...WORKSPACE.map((path) => join("..", path)), ...listNativeModules()],
    lib: () => ["lib", "../bindings/wasm/fencelock.wasm", "../bindings/wasm/fencelock-redis.wasm", "dist"],
    test: () => ["lib", "test", "build/test"],
};

function listNativeModules() {
    return readdirSync(here).filter((name) => name.endsWith(".node"));
}

/** Removes the modules of all platforms, as a tarball would include each of them. */
export function removeNativeModules() {
    for (const name of listNativeModules()) {
        rmSync(join(here, name));
    }
}

/** Returns the SHA-256 of a file, or undefined if it is missing. The path is relative to the package. */
export function hashFile(path) {
    const file = join(here, path);
    return existsSync(file) ? createHash("sha256").update(readFileSync(file)).digest("hex") : undefined;
}

function listFiles(path) {
    const isFolder = statSync(join(here, path), { throwIfNoEntry: false })?.isDirectory();
    return isFolder ? readdirSync(join(here, path)).flatMap((name) => listFiles(join(path, name))) : [path];
}

function describeBuild(part, cargoProfile) {
    const files = [...SETTINGS, ...PATHS[part]()].flatMap(listFiles).sort();
    const variant = part === "native" ? `${cargoProfile} ${process.platform} ${process.arch}` : part;
    return [variant, ...files.map((file) => `${hashFile(file)} ${file}`)].join("\n");
}

const stampOf = (part) => join(here, "build", `.${part}-stamp`);

/** Whether a part was built from the present sources. A release build also serves the other profiles. */
export function isCurrent(part) {
    const stamp = existsSync(stampOf(part)) ? readFileSync(stampOf(part), "utf8") : "";
    return stamp === describeBuild(part, stamp.startsWith("release ") ? "release" : profile);
}

/** Records that a part has just been built. */
export function writeStamp(part) {
    mkdirSync(join(here, "build"), { recursive: true });
    writeFileSync(stampOf(part), describeBuild(part, profile));
}
