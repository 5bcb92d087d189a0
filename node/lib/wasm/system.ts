/** The platform of Node, Bun and Deno, as both the program's thread and the standby thread use it. */

import { readFileSync, statSync } from "node:fs";
import { homedir, hostname, userInfo } from "node:os";
import { hrtime } from "../base/globals.js";
import { runDetached } from "../base/runtime.js";
import { readClocks } from "./instance.js";
import type { Environment, Platform } from "./platform.js";
import { checkTls, dial } from "./sockets.js";

const isWindows = process.platform === "win32";

/** Returns the result of a look-up in the system's list of users; `undefined` if this user has no entry. */
function lookUpUser(find: () => string): string | undefined {
    try {
        return find();
    } catch (error) {
        const { code, info } = error as { code?: string; info?: { code?: string } };
        if ((info?.code ?? code) === "ENOENT") {
            return undefined;
        }
        throw error;
    }
}

/** Returns the machine's name; `undefined` if it can't be read. It only serves the default label, so no client fails for it. */
function hostName(): string | undefined {
    // Without the permission, Deno would stop the program to ask its user.
    const { Deno } = globalThis as { Deno?: { permissions: { querySync(what: object): { state: string } } } };
    if (Deno !== undefined && Deno.permissions.querySync({ name: "sys", kind: "hostname" }).state !== "granted") {
        return undefined;
    }
    try {
        return hostname();
    } catch {
        return undefined;
    }
}

const environment: Environment = {
    variable: (name) => process.env[name],
    facts: [
        () => lookUpUser(() => userInfo().username),
        // `homedir` also begins with HOME, but Deno wants --allow-sys for it.
        () => process.env.HOME || lookUpUser(homedir),
        () => (isWindows ? "windows" : process.platform),
        hostName,
        () => String(process.pid),
    ],
    stat(path) {
        try {
            const file = statSync(path);
            return { isFile: file.isFile(), isOpenToOthers: !isWindows && (file.mode & 0o077) !== 0, size: file.size };
        } catch (error) {
            if (["ENOENT", "ENOTDIR"].includes((error as NodeJS.ErrnoException).code ?? "")) {
                return undefined;
            }
            throw error;
        }
    },
};

export const system: Omit<Platform, "standby" | "load"> = {
    dial,
    checkTls,
    nativeAdvice:
        "Only Node itself can load that: install fencelock again on a machine with Rust, and leave it out of any bundle",
    read: (path) => readFileSync(path),
    environment,
    runDetached,
    clock() {
        const [seconds, nanoseconds] = hrtime();
        return seconds * 1e3 + nanoseconds / 1e6;
    },
};

/**
 * Returns this thread's clock minus the wall clock, in ms. Bun and Deno start a new clock for each thread, so only the wall clock
 * can align them. Node has one clock for all threads, and gets 0.
 */
export function clockOffset(): number {
    const { bun, deno } = process.versions;
    if (bun === undefined && deno === undefined) {
        return 0;
    }
    const [clock, time] = readClocks(system.clock);
    return clock - time;
}
