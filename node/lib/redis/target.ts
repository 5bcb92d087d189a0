/** Converts the settings of another library's Redis client to a URL and options. */

import { resolve } from "node:path";
import { type ConnectOptions, checkConnect } from "../api/options.js";
import { isBytes } from "../base/globals.js";
import { type Host, refuseClient, type Settings } from "./clients.js";

/** Returns the arguments for `connect`. The given options override those of the Redis client. @internal */
export function toTarget(settings: Settings, given: ConnectOptions): [url: string, options: ConnectOptions] {
    checkConnect(given);
    const own: ConnectOptions = Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined));
    const prefix = settings.prefix?.length ? { prefix: asText(settings.prefix) } : {};
    const { credentials, tls } = settings;
    const acceptsAnyName = tls !== undefined && !own.tlsServerName && skipsNameCheck(tls, settings.hosts[0]?.host);
    return [
        toUrl(settings, acceptsAnyName),
        { ...prefix, ...(tls && tlsOptions(tls, own, acceptsAnyName)), credentials, ...own },
    ];
}

function toUrl(
    { kind, hosts, path, tls, sentinelLogin, announced = {}, ...settings }: Settings,
    acceptsAnyName: boolean,
): string {
    const parameters = {
        db: settings.db,
        username: settings.username,
        password: settings.password,
        master: settings.master,
        sentinel_username: sentinelLogin?.username,
        sentinel_password: sentinelLogin?.password,
        announced: Object.entries(announced)
            .map(([from, to]) => `${formatAddress(splitAddress(from))}=${formatAddress(to)}`)
            .join(","),
        tls_check_hostname: acceptsAnyName && "false",
    };
    // ioredis and node-redis accept a server that needs no password although they have one: ioredis warns, and RESP3 logs in as
    // the default user. `_optional_password` makes fencelock do the same.
    const hasPassword = Boolean(settings.password || settings.credentials || sentinelLogin?.password);
    const query = Object.entries(parameters)
        .filter(([, value]) => value)
        .map(([name, value]) => `${name}=${encodeURIComponent(String(value))}`)
        .concat(hasPassword ? "_optional_password" : [])
        .join("&");
    // ioredis takes a mistyped URL or a connection string for a path, which errors and logs would then show.
    if (path && /:.*@|(password|pwd)\s*=/i.test(path)) {
        refuseClient("has a mistyped URL as its socket's path", "write its URL as redis://user:password@host:6379/0");
    }
    if (path && tls) {
        refuseClient("uses TLS on a Unix socket", "leave one of them out");
    }
    const server = path
        ? `redis+unix://${resolve(path).split("/").map(encodeURIComponent).join("/")}`
        : `${tls ? "rediss" : "redis"}${kind ? `+${kind}` : ""}://${hosts.map(formatAddress).join(",")}`;
    return query ? `${server}?${query}` : server;
}

/** Splits `host:port` at the last colon, as the libraries write an IPv6 address without brackets. */
function splitAddress(text: string): Host {
    const colon = text.lastIndexOf(":");
    return { host: text.slice(0, colon), port: text.slice(colon + 1) };
}

function formatAddress({ host, port }: Host): string {
    const [name, number] = [host || "localhost", String(port || 6379)];
    // Other characters would have a meaning in the URL.
    if (!/^[\w.:-]+$/.test(name) || !/^\d+$/.test(number)) {
        refuseClient("has a host or a port that can't be read");
    }
    return name.includes(":") ? `[${name}]:${number}` : `${name}:${number}`;
}

function asText(value: string | Uint8Array): string {
    return typeof value === "string" ? value : Buffer.from(value).toString();
}

/** Joins the forms of PEM that `tls.connect` takes (a string, bytes, or a list of them) into one string. */
function joinPem(value: unknown, name: string): string | undefined {
    const parts = [value || []].flat();
    if (!parts.every((part) => typeof part === "string" || isBytes(part))) {
        refuseClient(
            `has a TLS option ${name} that is no PEM`,
            "give tlsCert and tlsKey: connect(redis, { tlsCert, tlsKey })",
        );
    }
    return parts.map(asText).join("\n") || undefined;
}

/**
 * Whether the client's `checkServerIdentity` accepts a certificate without reading it. Such a function is the usual way to turn
 * off the check of the host name in Node.
 */
function skipsNameCheck(
    { checkServerIdentity: check, servername }: Record<string, unknown>,
    host = "localhost",
): boolean {
    let hasLooked = false;
    // The proxy gets each of its traps from this handler, so any use of the certificate is noted.
    const handler = new Proxy(
        {},
        {
            get: () => {
                hasLooked = true;
            },
        },
    );
    try {
        return typeof check === "function" && !check(servername || host, new Proxy({}, handler)) && !hasLooked;
    } catch {
        return false;
    }
}

function tlsOptions(tls: Record<string, unknown>, given: ConnectOptions, acceptsAnyName: boolean): ConnectOptions {
    refuseUnsupportedTls(acceptsAnyName ? { ...tls, checkServerIdentity: undefined } : tls, given);
    const identity = given.tlsKey === undefined && {
        tlsCert: joinPem(tls.cert, "cert"),
        tlsKey: joinPem(tls.key, "key"),
    };
    return {
        ...identity,
        tlsCa: given.dangerAcceptInvalidCerts ? undefined : joinPem(tls.ca, "ca"),
        tlsServerName: (tls.servername as string | undefined) || undefined,
        tlsMinVersion: tls.minVersion === "TLSv1.3" ? "1.3" : undefined,
    };
}

/** Refuses the TLS options that fencelock can't honor, unless a given option overrides them. */
function refuseUnsupportedTls(tls: Record<string, unknown>, given: ConnectOptions): void {
    const { dangerAcceptInvalidCerts: acceptsAll, tlsCa, tlsKey, tlsServerName } = given;
    if (tls.rejectUnauthorized === false && !acceptsAll) {
        refuseClient(
            "does not check the server's certificate",
            "give it the server's CA instead; to accept any certificate, write connect(redis, { dangerAcceptInvalidCerts: true })",
        );
    }
    if (tls.checkServerIdentity && !tlsServerName && !acceptsAll) {
        refuseClient(
            "has its own checkServerIdentity",
            "give the certificate's name: connect(redis, { tlsServerName })",
        );
    }
    if ((tls.secureContext || tls.crl) && !tlsCa && !acceptsAll) {
        refuseClient(
            "has a secureContext or a crl",
            "give the certificates: connect(redis, { tlsCa, tlsCert, tlsKey })",
        );
    }
    if ((tls.pfx || tls.passphrase) && !tlsKey) {
        refuseClient(
            "has a pfx or an encrypted key",
            "give PEM without encryption: connect(redis, { tlsCert, tlsKey })",
        );
    }
}
