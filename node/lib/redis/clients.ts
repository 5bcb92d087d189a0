/**
 * Reads the settings of a client of ioredis, iovalkey or node-redis, without importing these packages. A wrong server or database
 * would allow two holders, so a setting that can't be read is refused.
 */

import { InvalidArgumentError } from "../base/error.js";
import { URL } from "../base/globals.js";
import type { CredentialsFunction } from "../engine/credentials.js";
import { functionOf, isFixedLogin } from "./credentials.js";
import { ignoredParameters } from "./parameters.js";

/** A client of ioredis, iovalkey or node-redis: for one server, for Sentinels or for a cluster. */
export interface RedisClient {
    /** The method by which fencelock recognises a Redis client. */
    sendCommand(...given: never[]): unknown;
}

/** A server's address. @internal */
export interface Host {
    host?: string | undefined;
    port?: number | string | undefined;
}

/** @internal */
export interface Login {
    username?: string | null | undefined;
    password?: string | null | undefined;
}

/** The connection settings that were read from a Redis client. @internal */
export interface Settings extends Login {
    kind?: "sentinel" | "cluster";
    hosts: Host[];
    /** The client's credentials provider, which replaces the login. */
    credentials?: CredentialsFunction;
    /** A Unix socket, which replaces the hosts. */
    path?: string | undefined;
    db?: number | string | undefined;
    prefix?: string | Uint8Array | undefined;
    /** The options of `tls.connect`, if the client uses TLS. */
    tls?: Record<string, unknown> | undefined;
    /** The Sentinels' name for the primary. */
    master?: string;
    /** The login for the Sentinels. */
    sentinelLogin?: Login;
    /** Maps each address that a server announces to the one at which it can be reached. */
    announced?: Record<string, Host> | undefined;
    /** The names of fencelock's own URL parameters that the client carries, but does not apply. */
    ignored: string[];
}

/** @internal */
// biome-ignore lint/suspicious/noExplicitAny: the fields differ between libraries and versions, whose types we can't import.
export type UntypedFields = Record<string, any>;

const URL_ADVICE = "give fencelock a URL instead, such as redis://localhost:6379/0";

/** Throws the error for a Redis client whose settings fencelock can't use. @internal */
export function refuseClient(what: string, advice = URL_ADVICE): never {
    throw new InvalidArgumentError(`the Redis client ${what}; ${advice}`);
}

/** Whether a value looks like a client of a Redis library. @internal */
export function isRedisClient(value: unknown): value is RedisClient {
    return typeof (value as Partial<RedisClient> | null | undefined)?.sendCommand === "function";
}

/** Whether a value is a real client of a known kind, rather than a pool or a mock. @internal */
export function isKnownRedisClient(value: unknown): value is RedisClient {
    return kindOf(value) !== undefined;
}

/** The kinds of clients. iovalkey counts as ioredis. @internal */
export type ClientKind = keyof typeof SETTINGS_READERS;

const SETTINGS_READERS = {
    ioredis: readIoredis,
    "ioredis-cluster": readIoredisCluster,
    "node-redis-3": readNodeRedis3,
    "node-redis": (client: UntypedFields) => readNodeRedis(client.options ?? {}),
    "node-redis-sentinel": (client: UntypedFields) => readNodeRedisSentinel(optionsOfSentinel(client)),
    "node-redis-cluster": (client: UntypedFields) =>
        readNodeRedisCluster(client._options ?? refuseClient("hides its cluster's settings, as node-redis 4 does")),
};

/** @internal */
export function readRedisClient(client: RedisClient): Settings {
    const kind = kindOf(client) ?? refuseClient("is a pool, a mock, or not of ioredis, iovalkey or node-redis");
    return SETTINGS_READERS[kind](client);
}

/** Returns the kind of a client; `undefined` for a pool, a pipeline, a mock or any other value. @internal */
export function kindOf(value: unknown): ClientKind | undefined {
    if (!isRedisClient(value)) {
        return undefined;
    }
    const client: UntypedFields = value;
    if (client.isCluster === true && Array.isArray(client.startupNodes)) {
        return "ioredis-cluster";
    }
    // Require a `connector` object: a mock may have options that name a real server, but its `connector` is missing or a function.
    if (typeof client.connector === "object" && typeof client.options === "object") {
        return "ioredis";
    }
    if (typeof client.connection_options === "object") {
        return "node-redis-3";
    }
    if ("isPubSubActive" in client) {
        return "node-redis";
    }
    if ("getSentinelNode" in client) {
        return "node-redis-sentinel";
    }
    return "masters" in client ? "node-redis-cluster" : undefined;
}

/** Whether a client has a connection. A revoked `Proxy` of a client throws at each access, and counts as not connected. @internal */
export function isConnected(client: RedisClient & UntypedFields): boolean {
    try {
        return client.status === "ready" || client.isOpen === true || client.connected === true;
    } catch {
        return false;
    }
}

/** Returns the database that `select()` has chosen; `undefined` for a client that does not expose it. @internal */
export function selectedDatabase(client: RedisClient & UntypedFields): number | string | undefined {
    // While ioredis reconnects, only the previous connection has the selected database.
    return client.prevCondition?.select ?? client.condition?.select ?? client.selected_db;
}

/**
 * Returns the few settings that programs change on a live client, such as its database. Comparing them detects a change much
 * more cheaply than reading all settings.
 *
 * @internal
 */
export function summarizeSettings(client: RedisClient & UntypedFields): unknown[] {
    const { options = {}, connection_options: socket = options.socket ?? options } = client;
    const login = options.redisOptions ?? options;
    return [
        selectedDatabase(client) ?? options.db ?? options.database,
        socket.host,
        socket.port,
        socket.path,
        client.startupNodes ?? options.sentinels,
        options.name,
        options.keyPrefix ?? options.prefix,
        client.auth_user ?? login.username,
        client.auth_pass ?? login.password,
        options.sentinelPassword,
        options.credentialsProvider,
    ];
}

function readIoredis(client: RedisClient & UntypedFields): Settings {
    const { options } = client;
    if (options.Connector) {
        refuseClient("has a custom Connector");
    }
    if (options.role === "slave") {
        refuseClient("reads from replicas, which grant no locks", "give a client of the primary");
    }
    const { username, password, keyPrefix: prefix } = options;
    const ignored = ignoredParameters([options], { prefix, db: options.db });
    const db = selectedDatabase(client) ?? options.db;
    const common = { username, password, prefix, ignored, db };
    const tls = tlsOfIoredis(options.tls);
    if (!options.sentinels) {
        // The address in the TLS options wins in ioredis.
        const { host, port, path } = { ...options, ...tls };
        return { ...common, hosts: [{ host, port }], path, tls };
    }
    const serversTls = options.enableTLSForSentinelMode ? tls : undefined;
    return {
        ...common,
        kind: "sentinel",
        hosts: options.sentinels.map(({ host, port }: Host) => ({ host, port: port || 26379 })),
        tls: tlsWithSentinels(serversTls, options.sentinelTLS),
        master: options.name,
        sentinelLogin: { username: options.sentinelUsername, password: options.sentinelPassword },
        announced: readAddressMap(options.natMap, "natMap"),
    };
}

function tlsOfIoredis(tls: unknown): UntypedFields | undefined {
    return tls ? (typeof tls === "object" ? tls : {}) : undefined;
}

function tlsWithSentinels(ofServers: UntypedFields | undefined, ofSentinels: unknown): UntypedFields | undefined {
    if (ofSentinels && !ofServers) {
        refuseClient("uses TLS for its Sentinels but not for its servers", "use TLS for both, or only for the servers");
    }
    return ofServers;
}

function readAddressMap(map: unknown, name: string): Record<string, Host> | undefined {
    if (typeof map === "function") {
        refuseClient(`has a function as its ${name}`, "make it an object, or give a URL with the parameter announced");
    }
    return (map ?? undefined) as Record<string, Host> | undefined;
}

function readIoredisCluster({ options, startupNodes }: UntypedFields): Settings {
    if (options.useSRVRecords || options.redisOptions?.Connector) {
        refuseClient("finds its servers by SRV records or a custom Connector");
    }
    const nodes: UntypedFields[] = startupNodes.map(parseStartupNode);
    const hosts = nodes.map(({ host, port }) => ({ host: host || "127.0.0.1", port }));
    if (!hosts.every(({ host }) => isStandardLookup(options.dnsLookup, host))) {
        refuseClient("has a custom dnsLookup");
    }
    const { username, password, db, tls } = { ...options.redisOptions, ...nodes[0], db: options.redisOptions?.db };
    const announced = readAddressMap(options.natMap, "natMap");
    return {
        kind: "cluster",
        hosts,
        username,
        password,
        db,
        prefix: options.keyPrefix,
        ignored: ignoredParameters(startupNodes, { prefix: options.keyPrefix, db }),
        tls: tlsOfIoredis(tls),
        announced,
    };
}

/** Normalizes a startup node of ioredis, which is a port, `host:port`, a URL or an object. */
function parseStartupNode(node: number | string | UntypedFields): UntypedFields {
    if (typeof node === "object") {
        return node;
    }
    if (/^\d+$/.test(String(node))) {
        return { port: node };
    }
    const { socket, ...login } = optionsFromUrl(String(node).replace(/^(?!\w+:\/\/)(\/\/)?/, "redis://"));
    return { host: socket.host, port: socket.port, ...login };
}

/** Whether a DNS lookup is Node's own, or returns the name unchanged, as is usual for clusters with TLS. */
function isStandardLookup(lookup: UntypedFields[string], host: string): boolean {
    // OpenTelemetry wraps Node's function, and keeps it as `__original`.
    if (lookup === undefined || (lookup.__original ?? lookup).name === "lookup") {
        return true;
    }
    let found: unknown;
    lookup(host, (_: unknown, address: unknown) => {
        found = address;
    });
    return found === host;
}

/** Returns the address and the login of a URL as options of node-redis. */
function optionsFromUrl(url: string): UntypedFields {
    if (!URL.canParse(url)) {
        refuseClient("has an address that can't be read");
    }
    const { hostname, port, protocol, username, password } = new URL(url);
    const socket = { host: hostname.replace(/^\[|\]$/g, ""), port, ...(protocol === "rediss:" && { tls: true }) };
    const login = { username: decodeURIComponent(username), password: decodeURIComponent(password) };
    return { socket, ...((username || password) && login) };
}

function readNodeRedis3(client: UntypedFields): Settings {
    const { options, connection_options: socket } = client;
    if (options.stream) {
        refuseClient("has a custom stream");
    }
    const login = { username: client.auth_user, password: client.auth_pass };
    const tls = options.tls && socket;
    const ignored = ignoredParameters([options], options);
    return {
        ...login,
        hosts: [socket],
        path: socket.path,
        db: client.selected_db,
        prefix: options.prefix,
        tls,
        ignored,
    };
}

/** Reads the options of a node-redis client, which has already merged its URL into them. */
function readNodeRedis(options: UntypedFields): Settings {
    const { socket = {}, username, password, credentialsProvider: provider } = options;
    // node-redis prefers a provider to a user and a password.
    const isFixed = !provider || ((username || password) && isFixedLogin(provider));
    const login = isFixed ? { username, password } : { credentials: functionOf(provider) };
    if (socket.lookup) {
        refuseClient("has a custom lookup");
    }
    const tls = socket.tls === true ? socket : undefined;
    const hosts = [{ host: socket.host, port: socket.port }];
    const applied = { db: options.database, prefix: options.keyPrefix };
    return { ...login, ...applied, hosts, path: socket.path, tls, ignored: ignoredParameters([options.url], applied) };
}

function readNodeRedisCluster({ rootNodes, defaults = {}, nodeAddressMap, keyPrefix }: UntypedFields): Settings {
    const nodes: Settings[] = rootNodes.map((node: UntypedFields) => {
        const url = node.url ? optionsFromUrl(node.url) : {};
        return readNodeRedis({
            ...defaults,
            ...node,
            ...url,
            socket: { ...defaults.socket, ...node.socket, ...url.socket },
        });
    });
    const hosts = nodes.flatMap((node) => node.hosts);
    const announced = readAddressMap(nodeAddressMap, "nodeAddressMap");
    const urls = [defaults, ...rootNodes].map(({ url }) => url);
    const ignored = ignoredParameters(urls, { prefix: keyPrefix, db: 0 });
    return { ...nodes[0], kind: "cluster", hosts, prefix: keyPrefix, announced, ignored };
}

/** Extracts the private options of a Sentinel client: `duplicate` passes them to the constructor of its `this`. */
function optionsOfSentinel(client: UntypedFields): UntypedFields {
    function Options(options: UntypedFields) {
        return options;
    }
    const standIn = Object.assign(Object.create(Options.prototype), { _self: client._self });
    const options = client.duplicate?.call(standIn);
    return options?.sentinelRootNodes ? options : refuseClient("hides its Sentinels' settings, as node-redis 5 does");
}

function readNodeRedisSentinel(options: UntypedFields): Settings {
    const servers = readNodeRedis(options.nodeClientOptions ?? {});
    const sentinels = readNodeRedis(options.sentinelClientOptions ?? {});
    if (sentinels.credentials !== undefined) {
        refuseClient("has a credentialsProvider for its Sentinels", "give the Sentinels a fixed login");
    }
    return {
        ...servers,
        kind: "sentinel",
        hosts: options.sentinelRootNodes,
        prefix: options.keyPrefix,
        tls: tlsWithSentinels(servers.tls, sentinels.tls),
        master: options.name,
        sentinelLogin: sentinels,
        announced: readAddressMap(options.nodeAddressMap, "nodeAddressMap"),
    };
}
