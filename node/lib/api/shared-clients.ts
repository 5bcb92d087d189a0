/** Shared clients for locks that are given a URL or a Redis client: one per server and login, which connects at the first acquire. */

import type { CredentialsFunction } from "../engine/credentials.js";
import { isConnected, type RedisClient, readRedisClient, summarizeSettings } from "../redis/clients.js";
import { toTarget } from "../redis/target.js";
import { Client } from "./client.js";
import { Usage } from "./idle-clients.js";
import { type ConnectOptions, checkText } from "./options.js";

/** The result of reading a Redis client's settings. */
interface Reading {
    readonly summary: unknown[];
    readonly database: number | undefined;
    readonly ignored: string[];
    readonly client: Client;
}

/** The shared clients that were made from a URL, by that URL. They last as long as the process. */
const urlClients = new Map<string, Client>();
const fixedLoginClients = new Map<string, WeakRef<Client>>();
const collected = new FinalizationRegistry(([clients, key]: [Map<string, WeakRef<Client>>, string]) => {
    if (clients.get(key)?.deref() === undefined) {
        clients.delete(key);
    }
});
/** The clients that have a credentials function. A key can't tell functions apart, so each has its own map. */
const clientsByCredentials = new WeakMap<CredentialsFunction, Map<string, WeakRef<Client>>>();
/** Programs create a lock for each request, so a Redis client's settings are only read again when their summary changes. */
const clientsByRedisClient = new WeakMap<RedisClient, Reading>();
/**
 * For each fencelock client, the Redis client whose settings led to it last. While that one is open and still leads there, the
 * fencelock client is not disconnected as idle.
 */
const owners = new WeakMap<Client, WeakRef<RedisClient>>();

/** Returns the shared client for this URL. @internal */
export function clientFor(url: string): Client {
    checkText(url, "the URL");
    const client = urlClients.get(url) ?? Client.lazy(url, {});
    urlClients.set(url, client);
    return client;
}

/** Returns the shared client for the settings of a Redis client. */
function clientWith(url: string, options: ConnectOptions): Client {
    const key = `${url} ${JSON.stringify(options)}`;
    const clients = clientsWith(options.credentials);
    const known = clients.get(key)?.deref();
    if (known !== undefined) {
        return known;
    }
    const client = Client.lazy(url, options);
    client.usage = new Usage(
        () => hasOpenOwner(client),
        () => client.restartAs(Client.lazy(url, options)),
    );
    clients.set(key, new WeakRef(client));
    collected.register(client, [clients, key]);
    return client;
}

function hasOpenOwner(client: Client): boolean {
    const owner = owners.get(client)?.deref();
    return owner !== undefined && clientsByRedisClient.get(owner)?.client === client && isConnected(owner);
}

function clientsWith(credentials: CredentialsFunction | undefined): Map<string, WeakRef<Client>> {
    if (credentials === undefined) {
        return fixedLoginClients;
    }
    return clientsByCredentials.getOrInsertComputed(credentials, () => new Map());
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
    const client = clientWith(...toTarget({ ...settings, db: database ?? settings.db }, {}));
    owners.set(client, new WeakRef(given));
    clientsByRedisClient.set(given, {
        summary,
        database,
        ignored: settings.ignored,
        client,
    });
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
