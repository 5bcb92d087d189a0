/**
 * Detects a *wrapper*: an object around a Redis client, or a client that overrides a method which the replaced library calls.
 * fencelock's connections bypass a wrapper. Only the server can tell whether the wrapper changes the keys, so a *probe*, a
 * short-lived test key, is written through it.
 */

import { createHash } from "node:crypto";
import { kindOf, type UntypedFields } from "../redis/clients.js";
import { callWithCallback, PROBE_TTL, type Probe, probeScript } from "../redis/probes.js";
import { unwatchedSendCommand } from "../redis/sessions.js";
import { type AnyClient, unwrapClient } from "./clients.js";

/** How a replaced library calls its client. A wrapper may rely on the form of the arguments. @internal */
export interface Caller {
    /** The commands by which the library acquires a lock. `evalsha` follows `eval`, which loads its script. */
    readonly commands: readonly ("eval" | "evalsha" | "set")[];
    runScript(client: UntypedFields, command: string, script: string, key: string, value: string): unknown;
}

/** @internal */
export const REDLOCK_4: Caller = {
    commands: ["eval", "evalsha"],
    runScript: (client, command, script, key, value) =>
        command === "eval"
            ? callWithCallback(client, "eval", [script, 1, key, value])
            : callWithCallback(client, "evalsha", script, [1, key, value]),
};

/** @internal */
export const REDLOCK_5: Caller = {
    commands: ["eval", "evalsha"],
    runScript: (client, command, script, key, value) => client[command](script, 1, [key, value]),
};

/** @internal */
export const REDIS_SEMAPHORE: Caller = {
    commands: ["eval", "evalsha", "set"],
    runScript: (client, command, script, key, value) => client[command](script, 1, key, value),
};

/**
 * Returns the name of a method that the program has wrapped or overridden, if any. A patch of the Redis library's own class, as
 * most tracing libraries make, doesn't count.
 *
 * @internal
 */
export function findWrappedMethod(given: AnyClient, caller: Caller): string | undefined {
    if (unwrapClient(given) !== given) {
        return "evalsha";
    }
    const kind = kindOf(given);
    // The replaced libraries support no later node-redis than version 3, and only redlock 4 supports that.
    if (!(kind?.startsWith("ioredis") || (kind === "node-redis-3" && caller === REDLOCK_4))) {
        return undefined;
    }
    const client: UntypedFields = given;
    const library = libraryOf(Object.getPrototypeOf(client) ?? client);
    if (unwatchedSendCommand(client) !== library.sendCommand) {
        return "sendCommand";
    }
    for (const name of caller.commands) {
        if (client[name] !== library[name]) {
            return name;
        }
    }
    return undefined;
}

/** The results of {@link libraryOf}, by the client's prototype. Methods are not cached, as a program's tests may patch them. */
const libraries = new WeakMap<object, UntypedFields>();

/**
 * Returns the prototype of the Redis library's own class: the most basic one that defines `duplicate`. If a proxy hides that
 * class, the result is empty, so every method counts as overridden.
 */
function libraryOf(prototype: object): UntypedFields {
    let library = libraries.get(prototype);
    if (library === undefined) {
        library = {};
        for (let level: object | null = prototype; level !== null; level = Object.getPrototypeOf(level)) {
            library = Object.hasOwn(level, "duplicate") ? level : library;
        }
        libraries.set(prototype, library);
    }
    return library;
}

/** Writes a probe by one command of a wrapper, as the replaced library would call it. Returns the reply, or its promise. @internal */
export function writeThroughWrapper(
    wrapper: UntypedFields,
    caller: Caller,
    command: Caller["commands"][number],
    { key, token }: Probe,
    database: number | undefined,
): unknown {
    if (command === "set") {
        return wrapper.set(key, token, "PX", PROBE_TTL, "NX");
    }
    const source = probeScript(database);
    const script = command === "eval" ? source : createHash("sha1").update(source).digest("hex");
    return caller.runScript(wrapper, command, script, key, token);
}
