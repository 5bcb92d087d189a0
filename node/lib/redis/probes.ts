/** Asks the program's own Redis client where its keys are, to find out whether fencelock's connections see the same ones. */

import { randomBytes } from "../base/globals.js";
import { kindOf, type RedisClient, type UntypedFields } from "./clients.js";

/** For how many ms a probe's key stays if fencelock does not find it. @internal */
export const PROBE_TTL = 60_000;
/** How many characters of the lock's name begin a probe's key, so that an ACL or a wrapper treats both alike. */
const PROBE_NAME_LENGTH = 100;

/** A short-lived key that the Redis client writes, and fencelock then has to find. @internal */
export interface Probe {
    readonly key: string;
    readonly token: string;
}

/** @internal */
export function probeBeside(lock: string): Probe {
    const token = Buffer.from(randomBytes(16)).toString("hex");
    return { key: `${[...lock].slice(0, PROBE_NAME_LENGTH).join("")}:probe-${token}`, token };
}

/**
 * Returns the script that writes a probe, and replies with its token. With a `database`, the script selects it first, as those
 * of `@sesamecare-oss/redlock` do.
 *
 * @internal
 */
export function probeScript(database: number | undefined): string {
    // A full server allows DEL, and then the SET, too. The acquire that follows may make room there.
    return `${selection(database)}redis.pcall("DEL", KEYS[1]) redis.call("SET", KEYS[1], ARGV[1], "PX", ${PROBE_TTL}) return ARGV[1]`;
}

function selection(database: number | undefined): string {
    return database === undefined ? "" : `redis.pcall("SELECT", ${database}) `;
}

/** Calls a method that takes a callback, or returns a promise, or both. @internal */
export function callWithCallback(client: UntypedFields, method: string, ...args: unknown[]): Promise<unknown> {
    return new Promise((resolve, reject) => {
        const result = client[method](...args, (error: unknown, reply: unknown) =>
            error ? reject(error) : resolve(reply),
        );
        result?.then?.(resolve, reject);
    });
}

/** Writes a probe, and returns the client's reply: the token, unless the client is mocked or in a transaction. @internal */
export function writeProbe(given: RedisClient, probe: Probe, database?: number): Promise<unknown> {
    return runScript(given, probeScript(database), probe);
}

/**
 * Whether the Redis client itself no longer finds its probe. A full server may evict the probe at once, so a missing probe then
 * proves nothing.
 *
 * @internal
 */
export function isProbeGone(given: RedisClient, probe: Probe, database?: number): Promise<boolean> {
    return runScript(given, `${selection(database)}return redis.call("EXISTS", KEYS[1])`, probe).then(
        (count) => String(count) === "0",
        () => false,
    );
}

async function runScript(given: RedisClient, script: string, { key, token }: Probe): Promise<unknown> {
    const client: UntypedFields = given;
    const kind = kindOf(given);
    if (kind === "node-redis-3") {
        return await callWithCallback(client, "eval", [script, 1, key, token]);
    }
    if (!kind?.startsWith("ioredis")) {
        // Call `EVAL` in upper case, as a program's tests may have stubbed `eval`.
        return await modernOf(client).EVAL(script, { keys: [key], arguments: [token] });
    }
    const failsAtOnce = client.options.enableOfflineQueue === false;
    if (client.status === "ready" || (client.status !== "wait" && !failsAtOnce)) {
        return await client.eval(script, 1, key, token);
    }
    // Send the command through a copy: a client without a connection has no state that its copy lacks. Without an offline queue,
    // the client itself would refuse the command. With `lazyConnect`, it would connect, and keep alive a program that never closes
    // it.
    const options = {
        enableOfflineQueue: true,
        ...(failsAtOnce && { retryStrategy: null, clusterRetryStrategy: null }),
    };
    const copy = kind === "ioredis" ? client.duplicate(options) : client.duplicate([], options);
    const disconnect = () => copy.disconnect();
    client.once("end", disconnect);
    try {
        return await copy.on("error", () => undefined).eval(script, 1, key, token);
    } finally {
        client.off("end", disconnect);
        disconnect();
    }
}

/** Whether an error of a Redis client is the server's reply, rather than a timeout or a broken connection. @internal */
export function isServerError(error: unknown): boolean {
    // node-redis derives several classes from its `ErrorReply`, and gives none of them a `name`.
    for (let type = Object(error).constructor; type; type = Object.getPrototypeOf(type)) {
        if (type.name === "ErrorReply") {
            return true;
        }
    }
    return Object(error).name === "ReplyError";
}

/**
 * Asks the server which database the client's connection has selected; `undefined` if the server does not tell.
 *
 * @throws The client's error, if it has got no reply.
 * @internal
 */
export async function askForDatabase(client: RedisClient & UntypedFields): Promise<number | undefined> {
    const kind = kindOf(client);
    // With `lazyConnect`, an ioredis client that is still waiting has selected nothing, and a command would make it connect.
    if (kind !== "node-redis" && (kind !== "ioredis" || client.status === "wait")) {
        return undefined;
    }
    try {
        const info =
            kind === "ioredis" ? client.call("CLIENT", "INFO") : modernOf(client).sendCommand(["CLIENT", "INFO"]);
        const found = /\bdb=(\d+)/.exec(String(await info));
        return found ? Number(found[1]) : undefined;
    } catch (error) {
        if (isServerError(error)) {
            return undefined;
        }
        throw error;
    }
}

function modernOf(client: UntypedFields): UntypedFields {
    return client.options?.legacyMode ? client.v4 : client;
}
