/** Finds the client of fencelock for what a program gives to a drop-in: a real client, or the double of a test. */

import { type Client, URL_VARIABLE } from "../client.js";
import { InvalidArgumentError } from "../error.js";
import { isKnownRedisClient, isRedisClient, type RedisClient } from "../redis-clients.js";
import { clientFor, clientOf } from "../shared-clients.js";

/** A client of ioredis, iovalkey or node-redis, or one of fencelock. */
export type AnyClient = RedisClient | Client;

/** How many ms of an outage a call outlasts, as an acquire without a timeout does. */
const OUTAGE = 30_000;

/** The methods by which every replaced library reaches the server. */
const SCRIPT_METHODS = ["sendCommand", "eval", "evalsha"];

/**
 * Returns how many ms of an outage a call outlasts. A Redis client keeps its commands while it reconnects, unless it is set up to fail
 * at once.
 *
 * @internal
 */
export function outageOf(given: AnyClient): number {
    const { options } = Object(given) as { options?: Record<string, unknown> };
    const failsAtOnce =
        options?.enableOfflineQueue === false ||
        options?.enable_offline_queue === false ||
        options?.disableOfflineQueue === true;
    return isRedisClient(given) && !failsAtOnce ? OUTAGE : 0;
}

/**
 * Refuses a client with its own version of a method that the replaced library calls. That method may change the keys, and fencelock's
 * connections would bypass it. Tracing libraries patch the library's own class, which is allowed.
 *
 * @param more The methods besides those for scripts.
 * @internal
 */
export function refuseOverrides(given: unknown, ...more: string[]): void {
    // node-redis 4 and later make a subclass for each client, and the replaced libraries don't work with them.
    if (!isKnownRedisClient(given) || !("defineCommand" in given || "connection_options" in given)) {
        return;
    }
    let library: object = given;
    for (let level: object | null = given; level !== null; level = Object.getPrototypeOf(level)) {
        library = Object.hasOwn(level, "duplicate") ? level : library;
    }
    const own = [...SCRIPT_METHODS, ...more].find((name) => Reflect.get(given, name) !== Reflect.get(library, name));
    if (own !== undefined) {
        throw new InvalidArgumentError(
            `the Redis client has its own ${own}(), which fencelock can't call; if that leaves the keys as they are, give ` +
                "`await connect(redis)` instead, and if it adds a prefix, `await connect(redis, { prefix })`",
        );
    }
}

/** Returns the only client of a list. A double only fails at its first use, as a test may have replaced that use. @internal */
export function onlyClient(clients: readonly unknown[]): AnyClient {
    const [client] = clients;
    if (clients.length > 1) {
        throw new InvalidArgumentError(
            `${clients.length} clients are given, but fencelock uses one server with replicas, not a majority of servers; ` +
                'see "Redlock on several servers" in docs/migrating.md',
        );
    }
    if (isKnownRedisClient(client)) {
        lockingClient(client);
    }
    return client as AnyClient;
}

/** @internal */
export function isOwnClient(given: unknown): given is Client {
    return !isRedisClient(given) && typeof (given as Partial<Client> | undefined)?.forceRelease === "function";
}

/** Whether a value can't stand for a server: ioredis-mock, or an object that can't run a script. A wrapper of a real client can. */
function isDouble(given: unknown): boolean {
    if (typeof given !== "object" || given === null) {
        return false;
    }
    const isIoredisMock = "shaScripts" in given && "keyData" in given;
    return isIoredisMock || !["eval", "evalsha", "evalSha", "then"].some((name) => name in given);
}

/**
 * Returns the client that takes the locks.
 *
 * @param database A database that replaces that of a Redis client.
 * @internal
 */
export function lockingClient(given: AnyClient, database?: number): Client {
    if (isRedisClient(given) || isOwnClient(given)) {
        refuseOverrides(given);
        return clientOf(given, database);
    }
    const url = process.env[URL_VARIABLE];
    if (isDouble(given) && url?.startsWith("memory:")) {
        return clientFor(url);
    }
    const advice = isDouble(given)
        ? `in a test, set ${URL_VARIABLE}=memory:`
        : 'give the client itself, or in a test `await connect("memory:")`';
    throw new InvalidArgumentError(`the client is not one of ioredis, node-redis or fencelock; ${advice}`);
}
