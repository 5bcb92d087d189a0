/**
 * Loads the native module: from beside this package's files, where `make build-node` puts it, or from the package of this platform.
 * Without a native module, the WebAssembly host provides the same classes.
 */

import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type * as Native from "../native.js";
import { newCasFor } from "./node-cas.js";

/** Returns the platform's name in packages, such as `linux-x64-gnu`. */
function platformName(): string {
    const { platform, arch } = process;
    if (platform === "linux") {
        return `linux-${arch}-${usesMusl() ? "musl" : "gnu"}`;
    }
    return platform === "win32" ? `win32-${arch}-msvc` : `${platform}-${arch}`;
}

/** Whether this process has mapped musl's loader, as on Alpine. `process.report` would take 20 ms, and may query DNS. */
function usesMusl(): boolean {
    try {
        return readFileSync("/proc/self/maps", "latin1").includes("/ld-musl-");
    } catch {
        return false;
    }
}

/** The environment variable that forces the native or the WebAssembly module, for tests. */
const MODULE_VARIABLE = "FENCELOCK_MODULE";

/** The module that runs the clients: a native one for this platform, or the portable WebAssembly module. */
export type Module = "native" | "wasm";

interface ChosenModule {
    readonly native: typeof Native;
    readonly module: Module;
}

function chooseModule(): ChosenModule {
    const wanted = process.env[MODULE_VARIABLE] || undefined;
    if (wanted !== undefined && wanted !== "native" && wanted !== "wasm") {
        throw new Error(`${MODULE_VARIABLE} is ${JSON.stringify(wanted)}; set it to native or wasm, or leave it out`);
    }
    // Bun and Deno lack the libuv functions that the native module uses, and would crash at its first call.
    const isNode = process.versions.bun === undefined && process.versions.deno === undefined;
    if (wanted === "native" || (wanted === undefined && isNode)) {
        try {
            return { native: loadNative(), module: "native" };
        } catch (error) {
            if (wanted === "native") {
                throw error;
            }
        }
    }
    return { native: require("../wasm/node.js").native, module: "wasm" };
}

function loadNative(): typeof Native {
    const name = platformName();
    let failure: unknown = "there is none for this platform";
    try {
        const beside = join(__dirname, "..", "..", `fencelock.${name}.node`);
        if (existsSync(beside)) {
            return require(beside);
        }
        // The names are literals, so that tools which trace a program's files find them. A bundler can't include a native module, and
        // esbuild prints the line where it stopped, so each line carries the advice.
        switch (name) {
            case "linux-x64-gnu":
                return require("fencelock-linux-x64-gnu"); // Make fencelock external.
            case "linux-arm64-gnu":
                return require("fencelock-linux-arm64-gnu"); // Make fencelock external.
            case "linux-x64-musl":
                return require("fencelock-linux-x64-musl"); // Make fencelock external.
            case "linux-arm64-musl":
                return require("fencelock-linux-arm64-musl"); // Make fencelock external.
            case "darwin-x64":
                return require("fencelock-darwin-x64"); // Make fencelock external.
            case "darwin-arm64":
                return require("fencelock-darwin-arm64"); // Make fencelock external.
            case "win32-x64-msvc":
                return require("fencelock-windows-x64"); // Make fencelock external.
        }
    } catch (error) {
        failure = error;
    }
    const copied = loadBundledCopy(name);
    if (copied !== undefined) {
        return copied;
    }
    throw new Error(
        `fencelock has no native module for ${name} (${String(failure).split("\n", 1)[0]}). Leave ${MODULE_VARIABLE} out, ` +
            "or install fencelock again on this system, with Rust; in a bundle, make fencelock external",
        { cause: failure },
    );
}

/** Loads the module that a clone or a tarball has beside its files, by the literal names that a bundler needs to find it. */
function loadBundledCopy(name: string): typeof Native | undefined {
    try {
        switch (name) {
            case "linux-x64-gnu":
                return require("../../fencelock.linux-x64-gnu.node"); // Make fencelock external.
            case "linux-arm64-gnu":
                return require("../../fencelock.linux-arm64-gnu.node"); // Make fencelock external.
            case "linux-x64-musl":
                return require("../../fencelock.linux-x64-musl.node"); // Make fencelock external.
            case "linux-arm64-musl":
                return require("../../fencelock.linux-arm64-musl.node"); // Make fencelock external.
            case "darwin-x64":
                return require("../../fencelock.darwin-x64.node"); // Make fencelock external.
            case "darwin-arm64":
                return require("../../fencelock.darwin-arm64.node"); // Make fencelock external.
            case "win32-x64-msvc":
                return require("../../fencelock.win32-x64-msvc.node"); // Make fencelock external.
        }
    } catch {
        // The caller throws an error with advice.
    }
    return undefined;
}

/** @internal */
export const { native, module } = chooseModule();

/** Makes the native module trust Node's CAs, before it gets this URL. WebAssembly uses Node's own TLS. @internal */
export function shareCas(url: string): void {
    const cas = module === "native" ? newCasFor(url) : [];
    if (cas.length > 0) {
        native.addRuntimeCas(cas);
    }
}
