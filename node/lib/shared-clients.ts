/** The clients of locks that are given a URL or a Redis client: one for each server and login. It connects at the first acquire. */

import { Client } from "./client.js";
import { type ConnectOptions, text } from "./options.js";
import { isRedisClient, type RedisClient, readRedisClient, selectedDatabase } from "./redis-clients.js";
import { toTarget } from "./redis-target.js";

const clients = new Map<string, Client>();
/** Programs make a lock for each request, so a Redis client is only read again for another database. */
const known = new WeakMap<RedisClient, { db: unknown; client: Client }>();

/** @internal */
export function clientFor(url: string, options?: ConnectOptions): Client {
    text(url, "the URL");
    const key = options === undefined ? url : `${url} ${JSON.stringify(options)}`;
    const client = clients.get(key) ?? Client.lazy(url, options ?? {});
    clients.set(key, client);
    return client;
}

/**
 * Returns a client of fencelock as it is, and the shared one for a Redis client.
 *
 * @param database A database that replaces that of the Redis client.
 * @internal
 */
export function clientOf(given: Client | RedisClient, database?: number): Client {
    if (!isRedisClient(given)) {
        return given;
    }
    const db = database ?? selectedDatabase(given);
    const last = known.get(given);
    if (last !== undefined && last.db === db) {
        return last.client;
    }
    const settings = readRedisClient(given);
    const client = clientFor(...toTarget({ ...settings, db: db ?? settings.db }, {}));
    known.set(given, { db, client });
    return client;
}
