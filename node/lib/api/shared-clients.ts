/** Shared clients for locks that are given a URL or a Redis client: one per server and login, which connects at the first acquire. */

import type { CredentialsFunction } from "../engine/credentials.js";
import { type RedisClient, readRedisClient, summarizeSettings } from "../redis/clients.js";
import { toTarget } from "../redis/target.js";
import { Client } from "./client.js";
import { type ConnectOptions, checkText } from "./options.js";

/** The result of reading a Redis client's settings. */
interface Reading {
    readonly summary: unknown[];
    readonly database: number | undefined;
    readonly ignored: string[];
    readonly client: Client;
}

/** How many clients outlast their Redis clients, for programs that make a Redis client for each request. */
const MAX_RECENT_CLIENTS = 4;

const fixedLoginClients = new Map<string, WeakRef<Client>>();
/** Keeps the clients of URLs, which last as long as their map. Any other client closes once it is unused, and not recent. */
const permanentClients = new WeakMap<WeakRef<Client>, Client>();
const recentClients: Client[] = [];
const collected = new FinalizationRegistry((key: string) => {
    if (fixedLoginClients.get(key)?.deref() === undefined) {
        fixedLoginClients.delete(key);
    }
});
/** The clients that have a credentials function. A key can't tell functions apart, so each has its own map. */
const clientsByCredentials = new WeakMap<CredentialsFunction, Map<string, WeakRef<Client>>>();
/** Programs create a lock for each request, so a Redis client's settings are only read again when their summary changes. */
const clientsByRedisClient = new WeakMap<RedisClient, Reading>();

/** Returns the shared client for this URL and these options. @internal */
export function clientFor(url: string, options?: ConnectOptions, isPermanent = true): Client {
    checkText(url, "the URL");
    const key = options === undefined ? url : `${url} ${JSON.stringify(options)}`;
    const clients = clientsWith(options?.credentials);
    let entry = clients.get(key);
    let client = entry?.deref();
    if (entry === undefined || client === undefined) {
        client = Client.lazy(url, options ?? {});
        entry = new WeakRef(client);
        clients.set(key, entry);
        collected.register(client, key);
    }
    if (isPermanent || clients !== fixedLoginClients) {
        permanentClients.set(entry, client);
    } else if (!recentClients.includes(client) && recentClients.push(client) > MAX_RECENT_CLIENTS) {
        recentClients.shift();
    }
    return client;
}

function clientsWith(credentials: CredentialsFunction | undefined): Map<string, WeakRef<Client>> {
    if (credentials === undefined) {
        return fixedLoginClients;
    }
    const clients = clientsByCredentials.get(credentials) ?? new Map<string, WeakRef<Client>>();
    clientsByCredentials.set(credentials, clients);
    return clients;
}

/**
 * Returns the shared client for the server of a Redis client.
 *
 * @param onIgnored Gets the names of fencelock's URL parameters that the Redis client carries, but does not apply.
 * @param database A database that replaces that of the Redis client.
 * @internal
 */
export function clientOf(given: RedisClient, onIgnored: (names: string[]) => void, database?: number): Client {
    const summary = summarizeSettings(given);
    const last = clientsByRedisClient.get(given);
    if (last !== undefined && last.database === database && areEqual(last.summary, summary)) {
        onIgnored(last.ignored);
        return last.client;
    }
    const settings = readRedisClient(given);
    onIgnored(settings.ignored);
    const client = clientFor(...toTarget({ ...settings, db: database ?? settings.db }, {}), false);
    clientsByRedisClient.set(given, { summary, database, ignored: settings.ignored, client });
    return client;
}

function areEqual(some: unknown[], others: unknown[]): boolean {
    for (let at = 0; at < some.length; at++) {
        if (some[at] !== others[at]) {
            return false;
        }
    }
    return true;
}
