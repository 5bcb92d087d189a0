/**
 * Finds the native module: beside this package's files, where `make build-node` puts it, or in the package of this platform. Where there
 * is none, the same classes come from the WebAssembly module.
 */

import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type * as Native from "./native.js";

/** Returns the platform's name in packages, such as `linux-x64-gnu`. */
function platform(): string {
    const { platform, arch } = process;
    if (platform === "linux") {
        return `linux-${arch}-${usesMusl() ? "musl" : "gnu"}`;
    }
    return platform === "win32" ? `win32-${arch}-msvc` : `${platform}-${arch}`;
}

/** Whether this process runs on musl, as on Alpine, whose loader is then mapped. Node's own report takes 20 ms, and may ask DNS. */
function usesMusl(): boolean {
    try {
        return readFileSync("/proc/self/maps", "latin1").includes("/ld-musl-");
    } catch {
        return false;
    }
}

/** The environment variable that chooses, for tests. */
const VARIABLE = "FENCELOCK_MODULE";

/** What runs the clients: a module for this platform, or one for all. */
export type Module = "native" | "wasm";

interface Loaded {
    readonly native: typeof Native;
    readonly module: Module;
}

function choose(): Loaded {
    const wanted = process.env[VARIABLE] || undefined;
    if (wanted !== undefined && wanted !== "native" && wanted !== "wasm") {
        throw new Error(`${VARIABLE} is ${JSON.stringify(wanted)}; set it to native or wasm, or leave it out`);
    }
    // Both lack the libuv that the native module uses, and would end at its first call.
    const isNode = process.versions.bun === undefined && process.versions.deno === undefined;
    if (wanted === "native" || (wanted === undefined && isNode)) {
        try {
            return { native: load(), module: "native" };
        } catch (error) {
            if (wanted === "native" || !existsSync(join(__dirname, "fencelock.wasm"))) {
                throw error;
            }
        }
    }
    return { native: require("./wasm/node.js").native, module: "wasm" };
}

function load(): typeof Native {
    const name = platform();
    let failure: unknown = "there is none for this platform";
    try {
        const beside = join(__dirname, "..", `fencelock.${name}.node`);
        if (existsSync(beside)) {
            return require(beside);
        }
        // Each name is written out for tools that gather a program's files without running it. Bundlers also read these lines, but
        // can't include native modules: esbuild shows the line where it stopped.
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
                return require("fencelock-win32-x64-msvc"); // Make fencelock external.
        }
    } catch (error) {
        failure = error;
    }
    const copied = copiedByBundler(name);
    if (copied !== undefined) {
        return copied;
    }
    throw new Error(
        `fencelock has no native module for ${name} (${String(failure).split("\n", 1)[0]}). Run \`npm install ` +
            "--include=optional fencelock` on this system, or `make build-node` in a clone; in a bundle, make fencelock external",
        { cause: failure },
    );
}

/** A package from a clone or a tarball has the module beside its files. A bundler only finds it by a name that is written out. */
function copiedByBundler(name: string): typeof Native | undefined {
    try {
        switch (name) {
            case "linux-x64-gnu":
                return require("../fencelock.linux-x64-gnu.node"); // Make fencelock external.
            case "linux-arm64-gnu":
                return require("../fencelock.linux-arm64-gnu.node"); // Make fencelock external.
            case "linux-x64-musl":
                return require("../fencelock.linux-x64-musl.node"); // Make fencelock external.
            case "linux-arm64-musl":
                return require("../fencelock.linux-arm64-musl.node"); // Make fencelock external.
            case "darwin-x64":
                return require("../fencelock.darwin-x64.node"); // Make fencelock external.
            case "darwin-arm64":
                return require("../fencelock.darwin-arm64.node"); // Make fencelock external.
            case "win32-x64-msvc":
                return require("../fencelock.win32-x64-msvc.node"); // Make fencelock external.
        }
    } catch {
        // The caller's error says what to do.
    }
    return undefined;
}

/** @internal */
export const { native, module } = choose();
