/** Finds the fencelock client for what a program passes to a drop-in: a real client, or a test double. */

import { type Client, URL_VARIABLE } from "../api/client.js";
import { OUTAGE_LIMIT_MS } from "../api/lock.js";
import { clientFor, clientOf } from "../api/shared-clients.js";
import { asForeignError, InvalidArgumentError, isOfFullServer } from "../base/error.js";
import { isKnownRedisClient, isRedisClient, type RedisClient } from "../redis/clients.js";
import { warnOfParameters } from "../redis/parameters.js";
import { sessionOf } from "../redis/sessions.js";

/** A client of ioredis, iovalkey or node-redis, or one of fencelock. */
export type AnyClient = RedisClient | Client;

/**
 * Returns for how many ms a call is retried during an outage. This mirrors the Redis client, which queues its commands while it
 * reconnects, unless it is configured to fail at once.
 *
 * @internal
 */
export function outageOf(given: AnyClient): number {
    const client = unwrapClient(given);
    const { options } = Object(client) as { options?: Record<string, unknown> };
    const failsAtOnce =
        options?.enableOfflineQueue === false ||
        options?.enable_offline_queue === false ||
        options?.disableOfflineQueue === true;
    return isRedisClient(client) && !failsAtOnce ? OUTAGE_LIMIT_MS : 0;
}

/** How many levels of a wrapper's fields are searched for its client. */
const MAX_WRAPPER_DEPTH = 2;

/** The getters that are tried if no field has a client. Other getters may have effects, such as opening a connection. */
const CLIENT_GETTERS = ["client", "redis", "redisClient"];

/**
 * Returns the Redis client inside a wrapper, or `given` itself if that is no wrapper. `checkPlace` has to confirm that the wrapper
 * forwards to that client.
 *
 * Of several clients, only the first counts. If the check chose one, each process might choose another shard of a sharding wrapper.
 *
 * @internal
 */
export function unwrapClient(given: AnyClient): AnyClient {
    if (isKnownRedisClient(given) || isOwnClient(given) || isTestDouble(given)) {
        return given;
    }
    let level: unknown[] = [given];
    for (let depth = 0; depth < MAX_WRAPPER_DEPTH; depth++) {
        level = level.flatMap(fieldsOf);
        const client = level.find(isKnownRedisClient);
        if (client !== undefined) {
            return client;
        }
    }
    for (const name of CLIENT_GETTERS) {
        const client: unknown = Object(given)[name];
        if (isKnownRedisClient(client)) {
            return client;
        }
    }
    return given;
}

/** Returns the values of an object's own fields. No getter is called. */
function fieldsOf(value: unknown): unknown[] {
    const hasFields = typeof value === "object" && value !== null && !ArrayBuffer.isView(value);
    return hasFields ? Reflect.ownKeys(value).map((key) => Object.getOwnPropertyDescriptor(value, key)?.value) : [];
}

/** Returns the only client of a list. A test double is not refused until its first use, which the test may have mocked too. @internal */
export function onlyClient(clients: readonly unknown[]): AnyClient {
    const [client] = clients;
    if (clients.length > 1) {
        throw new InvalidArgumentError(
            `${clients.length} clients are given, but fencelock uses one server with replicas, not a majority of servers; ` +
                'see "Redlock on several servers" in docs/migrate/index.md',
        );
    }
    if (isKnownRedisClient(client)) {
        lockingClient(client);
        // Start counting the client's `SELECT` commands.
        sessionOf(client);
    }
    return client as AnyClient;
}

/** @internal */
export function isOwnClient(given: unknown): given is Client {
    return !isRedisClient(given) && typeof (given as Partial<Client> | undefined)?.forceRelease === "function";
}

/** Whether a value is a test double: ioredis-mock, or an object that can't run a script. A wrapper of a real client is not one. */
function isTestDouble(given: unknown): boolean {
    if (typeof given !== "object" || given === null) {
        return false;
    }
    const isIoredisMock = "shaScripts" in given && "keyData" in given;
    return isIoredisMock || !["eval", "evalsha", "evalSha", "then"].some((name) => name in given);
}

/**
 * Returns the fencelock client that acquires the locks for the given client.
 *
 * @param database A database that replaces that of a Redis client.
 * @internal
 */
export function lockingClient(given: AnyClient, database?: number): Client {
    const client = unwrapClient(given);
    if (isRedisClient(client)) {
        return clientOf(client, warnOfParameters, database);
    }
    if (isOwnClient(client)) {
        return client;
    }
    const url = process.env[URL_VARIABLE];
    if (isTestDouble(given) && url?.startsWith("memory:")) {
        return clientFor(url);
    }
    const advice = isTestDouble(given)
        ? `in a test, set ${URL_VARIABLE}=memory:`
        : 'give the client itself, or in a test `await connect("memory:")`';
    throw new InvalidArgumentError(`the client is not one of ioredis, node-redis or fencelock; ${advice}`);
}

/**
 * Returns the client with which to release or extend a held lock. It uses the server and database where the lock was taken. If the
 * Redis client still points there, it uses that client's current login.
 *
 * @param taker The client that has acquired the lock; `undefined` for a lock of another process.
 * @internal
 */
export function holdingClient(given: AnyClient, taker: Client | undefined, database?: number): Client {
    if (taker !== undefined && !isKnownRedisClient(unwrapClient(given))) {
        return taker;
    }
    const current = lockingClient(given, database);
    return taker === undefined || taker.hasKeysOf(current) ? current : taker;
}

/** Returns the class by which ioredis, iovalkey and node-redis 3 report a server's error. They all depend on its package. */
function loadReplyError(): { prototype: object } | undefined {
    try {
        return require("redis-errors").ReplyError;
    } catch {
        return undefined;
    }
}

/** Converts the error of a full server to the `ReplyError` that the Redis client throws. Other errors stay as they are. @internal */
export function asClientError<E>(given: AnyClient, error: E): E {
    if (!isOfFullServer(error) || isOwnClient(given)) {
        return error;
    }
    const replyError = loadReplyError();
    const text = "OOM command not allowed when used memory > 'maxmemory'.";
    return replyError ? (asForeignError(error, replyError, text) as E) : error;
}
