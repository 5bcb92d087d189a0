/**
 * Checks an object around a Redis client, or a client with its own version of a method which the replaced library calls. fencelock's
 * connections bypass such a wrapper. If it changes the keys, old and new processes would not exclude each other.
 * Only the server can tell which: a short-lived key is written through the wrapper, and fencelock has to find it.
 */

import { createHash } from "node:crypto";
import type { Client } from "../api/client.js";
import type { Lease } from "../api/lease.js";
import { onAbort, reasonOf } from "../base/abort.js";
import { InvalidArgumentError, UnavailableError } from "../base/error.js";
import { quoted } from "../base/text.js";
import { kindOf, type RedisClient, type UntypedFields } from "../redis/clients.js";
import { callWithCallback, inTime, PROBE_TTL, probeBeside } from "../redis/probes.js";
import { unwatchedSendCommand } from "../redis/sessions.js";
import { type AnyClient, lockingClient, outageOf, unwrapClient } from "./clients.js";
import { type Acquire, knownPlaceOf } from "./places.js";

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

const PROBE_SCRIPT = `return redis.call("SET", KEYS[1], ARGV[1], "PX", ${PROBE_TTL})`;

/** The checks that are running or have passed, and the client whose keys they compare with the wrapper's. */
interface Checks {
    readonly locking: Client;
    readonly byCaller: Map<Caller, Promise<void> | "passed">;
}

/** The checks by wrapper, and by the real client that it showed: a field or a getter may show another one later. */
const checks = new WeakMap<AnyClient, WeakMap<AnyClient, Checks>>();

function checksOf(wrapper: AnyClient): Checks["byCaller"] {
    const byClient = checks.get(wrapper) ?? new WeakMap<AnyClient, Checks>();
    const client = unwrapClient(wrapper);
    const locking = lockingClient(client);
    const last = byClient.get(client);
    const ofClient = last?.locking.hasKeysOf(locking) ? last : { locking, byCaller: new Map() };
    checks.set(wrapper, byClient.set(client, ofClient));
    return ofClient.byCaller;
}

/** What a drop-in is about to acquire. @internal */
export interface Wanted {
    /** The name of the first lock. */
    readonly name: string | undefined;
    readonly hasChosenToken: boolean;
    /** A database that replaces that of a Redis client. */
    readonly database?: number | undefined;
}

/**
 * Runs an acquire in the place where the program's client would lock. The keys of a wrapper are left to {@link checkWrappers}.
 *
 * @param client The result of `lockingClient`.
 * @internal
 */
export function acquireInPlace(
    given: AnyClient,
    caller: Caller,
    client: Client,
    { name, hasChosenToken, database }: Wanted,
    acquire: Acquire,
): Promise<Lease[]> {
    const place = knownPlaceOf(given, database) ?? knownPlaceOf(unwrapClient(given), database);
    if (place === undefined || name === undefined) {
        return acquire(client, 0);
    }
    const isWrapped = !place.isSettled && findWrappedMethod(given, caller) !== undefined;
    return place.acquire(name, hasChosenToken, isWrapped, acquire);
}

/**
 * Checks the wrappers of a client, unless they have passed before.
 *
 * @param name The name of the lock that is about to be acquired.
 * @returns `undefined` for a client without a wrapper, or whose check has passed. Later calls would overtake an acquire that waits.
 * @throws {InvalidArgumentError} A wrapper changes the keys.
 * @throws {UnavailableError} The client could not send the probe.
 * @internal
 */
export function checkWrappers(
    given: AnyClient,
    caller: Caller,
    name: string | undefined,
    signal: AbortSignal | undefined,
): Promise<void> | undefined {
    const wrapped = findWrappedMethod(given, caller);
    if (wrapped === undefined || name === undefined || signal?.aborted) {
        return undefined;
    }
    const client = given as RedisClient;
    const ofClient = checksOf(client);
    let check = ofClient.get(caller);
    if (check === "passed") {
        return undefined;
    }
    if (check === undefined) {
        const probing = probe(client, caller, name, wrapped);
        probing.then(
            () => ofClient.set(caller, "passed"),
            () => ofClient.delete(caller),
        );
        // A probe that is overdue goes on, and is repeated if it fails. Until then, no acquire waits for it.
        check = inTime(probing).then(() => undefined);
        check.catch(() => undefined);
        ofClient.set(caller, check);
    }
    return signal === undefined ? check : untilAborted(check, signal);
}

/** Returns a method that differs from that of the client's library. Most tracing libraries patch the library's own class. */
function findWrappedMethod(given: AnyClient, caller: Caller): string | undefined {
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

/** The results of {@link libraryOf}. Only the prototypes are cached, as tests patch their methods. */
const libraries = new WeakMap<object, UntypedFields>();

/** Returns the prototype of the library's class. A proxy may hide that class, and then each method counts as its own. */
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

async function probe(client: RedisClient, caller: Caller, lock: string, wrapped: string): Promise<void> {
    const refusal = (what: string, cause?: unknown) =>
        new InvalidArgumentError(
            `lock ${quoted(lock)}: the Redis client has its own ${wrapped}(), which ${what}; give ` +
                "`await connect(redis)` instead, and if that method adds a prefix, `await connect(redis, { prefix })`",
            { lock, cause },
        );
    let locking = lockingClient(client);
    for (const command of caller.commands) {
        const { key, token } = probeBeside(lock);
        try {
            await write(client, caller, command, key, token);
        } catch (cause) {
            // An ACL may forbid the probe's key. And an `evalsha` may know only the program's own scripts.
            if (command === "evalsha" || /^(\w*Error: )?NOPERM/.test(String(cause))) {
                continue;
            }
            if (cause instanceof TypeError) {
                throw refusal("fails for fencelock's check of its keys", cause);
            }
            const message = `lock ${quoted(lock)}: the Redis client could not send the check of its own ${wrapped}()`;
            throw new UnavailableError(`${message} (${String(cause)}); try again`, { lock, cause, retryable: true });
        }
        if (await locking.deleteProbe({ key, token }, outageOf(client))) {
            continue;
        }
        // The client may have selected a database.
        await knownPlaceOf(unwrapClient(client))?.locate(lock);
        locking = lockingClient(client);
        if (!(await locking.deleteProbe({ key, token }, outageOf(client)))) {
            throw refusal("does not write the keys that it is given");
        }
    }
}

function write(client: UntypedFields, caller: Caller, command: string, key: string, token: string): unknown {
    if (command === "set") {
        return client.set(key, token, "PX", PROBE_TTL, "NX");
    }
    const script = command === "eval" ? PROBE_SCRIPT : createHash("sha1").update(PROBE_SCRIPT).digest("hex");
    return caller.runScript(client, command, script, key, token);
}

function untilAborted(work: Promise<void>, signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
        const removeListener = onAbort(signal, () => reject(reasonOf(signal)));
        work.then(resolve, reject).finally(removeListener);
    });
}
