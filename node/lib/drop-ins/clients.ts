/** Finds the client of fencelock for what a program gives to a drop-in: a real client, or the double of a test. */

import { type Client, URL_VARIABLE } from "../client.js";
import { InvalidArgumentError } from "../error.js";
import { isKnownRedisClient, isRedisClient, type RedisClient } from "../redis-clients.js";
import { clientFor, clientOf } from "../shared-clients.js";

/** A client of ioredis, iovalkey or node-redis, or one of fencelock. */
export type AnyClient = RedisClient | Client;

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
        clientOf(client);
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
