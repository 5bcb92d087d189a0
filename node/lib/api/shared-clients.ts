/** Shared clients for locks that are given a URL or a Redis client: one per server and login, which connects at the first acquire. */

import type { CredentialsFunction } from "../engine/credentials.js";
import { isRedisClient, type RedisClient, readRedisClient, selectedDatabase } from "../redis/clients.js";
import { toTarget } from "../redis/target.js";
import { Client } from "./client.js";
import { type ConnectOptions, checkText } from "./options.js";

const fixedLoginClients = new Map<string, Client>();
/** The clients that have a credentials function. A key can't tell functions apart, so each has its own map. */
const clientsByCredentials = new WeakMap<CredentialsFunction, Map<string, Client>>();
/** Programs create a lock for each request, so a Redis client's settings are only read again when its database changes. */
const clientsByRedisClient = new WeakMap<RedisClient, { db: unknown; client: Client }>();

/** Returns the shared client for this URL and these options. @internal */
export function clientFor(url: string, options?: ConnectOptions): Client {
    checkText(url, "the URL");
    const key = options === undefined ? url : `${url} ${JSON.stringify(options)}`;
    const clients = clientsWith(options?.credentials);
    const client = clients.get(key) ?? Client.lazy(url, options ?? {});
    clients.set(key, client);
    return client;
}

function clientsWith(credentials: CredentialsFunction | undefined): Map<string, Client> {
    if (credentials === undefined) {
        return fixedLoginClients;
    }
    const clients = clientsByCredentials.get(credentials) ?? new Map<string, Client>();
    clientsByCredentials.set(credentials, clients);
    return clients;
}

/**
 * Returns a fencelock client unchanged, or the shared client for the server of a Redis client.
 *
 * @param database A database that replaces that of the Redis client.
 * @internal
 */
export function clientOf(given: Client | RedisClient, database?: number): Client {
    if (!isRedisClient(given)) {
        return given;
    }
    const db = database ?? selectedDatabase(given);
    const last = clientsByRedisClient.get(given);
    if (last !== undefined && last.db === db) {
        return last.client;
    }
    const settings = readRedisClient(given);
    const client = clientFor(...toTarget({ ...settings, db: db ?? settings.db }, {}));
    clientsByRedisClient.set(given, { db, client });
    return client;
}
