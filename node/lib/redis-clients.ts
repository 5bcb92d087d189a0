/**
 * Reads the settings of a client of ioredis, iovalkey or node-redis, without importing these packages. A wrong server or database
 * would allow two holders, so a setting that can't be read is refused.
 */

import { InvalidArgumentError } from "./error.js";

/** A client of ioredis, iovalkey or node-redis: for one server, for Sentinels or for a cluster. */
export interface RedisClient {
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

/** What a client says of its servers. @internal */
export interface Settings extends Login {
    kind?: "sentinel" | "cluster";
    hosts: Host[];
    /** A Unix socket, which replaces the hosts. */
    path?: string | undefined;
    db?: number | string | undefined;
    prefix?: string | Uint8Array | undefined;
    /** The options of `tls.connect`, if the client uses TLS. */
    tls?: Record<string, unknown> | undefined;
    /** The Sentinels' name for the primary. */
    master?: string;
    sentinelLogin?: Login;
    /** The reachable address for each announced one. */
    announced?: Record<string, Host> | undefined;
}

// biome-ignore lint/suspicious/noExplicitAny: the fields differ between libraries and versions, whose types we can't import.
type Fields = Record<string, any>;

const GIVE_URL = "give fencelock a URL instead, such as redis://localhost:6379/0";

/** @internal */
export function unreadable(what: string, advice = GIVE_URL): never {
    throw new InvalidArgumentError(`the Redis client ${what}; ${advice}`);
}

/** Whether a value looks like a client of a Redis library. @internal */
export function isRedisClient(value: unknown): value is RedisClient {
    return typeof (value as Partial<RedisClient> | null | undefined)?.sendCommand === "function";
}

/** Whether a value is a real client of a known kind, and no pool or mock. @internal */
export function isKnownRedisClient(value: unknown): value is RedisClient {
    return isRedisClient(value) && readerOf(value) !== undefined;
}

/** @internal */
export function readRedisClient(client: RedisClient): Settings {
    return readerOf(client)?.() ?? unreadable("is a pool, a mock, or not of ioredis, iovalkey or node-redis");
}

function readerOf(client: RedisClient & Fields): (() => Settings) | undefined {
    if (client.isCluster === true && Array.isArray(client.startupNodes)) {
        return () => ioredisCluster(client);
    }
    // A mock may have options that name a real server, but it has no connector. Other mocks have a function for every name.
    if (typeof client.connector === "object" && typeof client.options === "object") {
        return () => ioredis(client);
    }
    if (typeof client.connection_options === "object") {
        return () => nodeRedis3(client);
    }
    if ("isPubSubActive" in client) {
        return () => nodeRedis(client.options ?? {});
    }
    if ("getSentinelNode" in client) {
        return () => nodeRedisSentinel(optionsOfSentinel(client));
    }
    if ("masters" in client) {
        return () =>
            nodeRedisCluster(client._options ?? unreadable("hides its cluster's settings, as node-redis 4 does"));
    }
    return undefined;
}

/** Returns the database of a client that shows its `select()`; otherwise `undefined`. @internal */
export function selectedDatabase(client: RedisClient & Fields): number | string | undefined {
    // While ioredis reconnects, only the previous connection has the selected database.
    return client.prevCondition?.select ?? client.condition?.select ?? client.selected_db;
}

function ioredis(client: RedisClient & Fields): Settings {
    const { options } = client;
    if (options.Connector) {
        unreadable("has a custom Connector");
    }
    if (options.role === "slave" || options.readOnly) {
        unreadable("reads from replicas, which grant no locks", "give a client of the primary");
    }
    const { username, password, keyPrefix: prefix } = options;
    const common = { username, password, prefix, db: selectedDatabase(client) ?? options.db };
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
        announced: addressMap(options.natMap, "natMap"),
    };
}

function tlsOfIoredis(tls: unknown): Fields | undefined {
    return tls ? (typeof tls === "object" ? tls : {}) : undefined;
}

function tlsWithSentinels(ofServers: Fields | undefined, ofSentinels: unknown): Fields | undefined {
    if (ofSentinels && !ofServers) {
        unreadable("uses TLS for its Sentinels but not for its servers", "use TLS for both, or only for the servers");
    }
    return ofServers;
}

function addressMap(map: unknown, name: string): Record<string, Host> | undefined {
    if (typeof map === "function") {
        unreadable(`has a function as its ${name}`, "make it an object, or give a URL with the parameter announced");
    }
    return (map ?? undefined) as Record<string, Host> | undefined;
}

function ioredisCluster({ options, startupNodes }: Fields): Settings {
    if (options.useSRVRecords || options.redisOptions?.Connector) {
        unreadable("finds its servers by SRV records or a custom Connector");
    }
    const nodes: Fields[] = startupNodes.map(startupNode);
    const hosts = nodes.map(({ host, port }) => ({ host: host || "127.0.0.1", port }));
    if (!hosts.every(({ host }) => resolvesAsUsual(options.dnsLookup, host))) {
        unreadable("has a custom dnsLookup");
    }
    const { username, password, db, tls } = { ...options.redisOptions, ...nodes[0], db: options.redisOptions?.db };
    const announced = addressMap(options.natMap, "natMap");
    return {
        kind: "cluster",
        hosts,
        username,
        password,
        db,
        prefix: options.keyPrefix,
        tls: tlsOfIoredis(tls),
        announced,
    };
}

/** ioredis takes a port, `host:port`, a URL or an object. */
function startupNode(node: number | string | Fields): Fields {
    if (typeof node === "object") {
        return node;
    }
    if (/^\d+$/.test(String(node))) {
        return { port: node };
    }
    const { socket, ...login } = fromUrl(String(node).replace(/^(?!\w+:\/\/)(\/\/)?/, "redis://"));
    return { host: socket.host, port: socket.port, ...login };
}

/** Whether a lookup is Node's own, or leaves the name as it is, which clusters with TLS need. */
function resolvesAsUsual(lookup: Fields[string], host: string): boolean {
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
function fromUrl(url: string): Fields {
    if (!URL.canParse(url)) {
        unreadable("has an address that can't be read");
    }
    const { hostname, port, protocol, username, password } = new URL(url);
    const socket = { host: hostname.replace(/^\[|\]$/g, ""), port, ...(protocol === "rediss:" && { tls: true }) };
    const login = { username: decodeURIComponent(username), password: decodeURIComponent(password) };
    return { socket, ...((username || password) && login) };
}

function nodeRedis3(client: Fields): Settings {
    const { options, connection_options: socket } = client;
    if (options.stream) {
        unreadable("has a custom stream");
    }
    const login = { username: client.auth_user, password: client.auth_pass };
    const tls = options.tls && socket;
    return { ...login, hosts: [socket], path: socket.path, db: client.selected_db, prefix: options.prefix, tls };
}

/** A client has merged its URL into these options. */
function nodeRedis(options: Fields): Settings {
    const { socket = {}, username, password } = options;
    // node-redis also makes a provider of a fixed login.
    if (options.credentialsProvider && !username && !password) {
        unreadable(
            "has a credentialsProvider",
            "give fencelock a URL with the login, or with the parameter password_file",
        );
    }
    if (socket.lookup) {
        unreadable("has a custom lookup");
    }
    const tls = socket.tls === true ? socket : undefined;
    const hosts = [{ host: socket.host, port: socket.port }];
    return { hosts, path: socket.path, username, password, db: options.database, prefix: options.keyPrefix, tls };
}

function nodeRedisCluster({ rootNodes, defaults = {}, nodeAddressMap, keyPrefix }: Fields): Settings {
    const nodes: Settings[] = rootNodes.map((node: Fields) => {
        const url = node.url ? fromUrl(node.url) : {};
        return nodeRedis({
            ...defaults,
            ...node,
            ...url,
            socket: { ...defaults.socket, ...node.socket, ...url.socket },
        });
    });
    const hosts = nodes.flatMap((node) => node.hosts);
    const announced = addressMap(nodeAddressMap, "nodeAddressMap");
    return { ...nodes[0], kind: "cluster", hosts, prefix: keyPrefix, announced };
}

/** The options are private, but `duplicate` passes them to the constructor of the object that it is called on. */
function optionsOfSentinel(client: Fields): Fields {
    function Options(options: Fields) {
        return options;
    }
    const standIn = Object.assign(Object.create(Options.prototype), { _self: client._self });
    const options = client.duplicate?.call(standIn);
    return options?.sentinelRootNodes ? options : unreadable("hides its Sentinels' settings, as node-redis 5 does");
}

function nodeRedisSentinel(options: Fields): Settings {
    const servers = nodeRedis(options.nodeClientOptions ?? {});
    const sentinels = nodeRedis(options.sentinelClientOptions ?? {});
    return {
        ...servers,
        kind: "sentinel",
        hosts: options.sentinelRootNodes,
        prefix: options.keyPrefix,
        tls: tlsWithSentinels(servers.tls, sentinels.tls),
        master: options.name,
        sentinelLogin: sentinels,
        announced: addressMap(options.nodeAddressMap, "nodeAddressMap"),
    };
}
