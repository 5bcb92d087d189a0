/** All options, and errors for unknown ones. */

import { InvalidArgumentError } from "./error.js";
import type { ConnectParts, LockParts } from "./native.js";
import { isRedisClient } from "./redis-clients.js";
import { quoted } from "./text.js";

/** Certificates or a key in PEM: a file's path, or the text. */
export type Pem = string | Uint8Array;

/** How a client connects. */
export interface ConnectOptions {
    /** A text before every lock's name in the key. Clients with different prefixes don't exclude each other. Default none. */
    prefix?: string | undefined;
    /** How many ms connecting may take. Default 5000. */
    connectTimeout?: number | undefined;
    /** How many ms an answer may take. Default 5000. */
    responseTimeout?: number | undefined;
    /**
     * The CA certificates to trust instead of the system's: a file's path, or PEM. TLS options need a `rediss://`,
     * `postgres://` or `zookeeper+tls://` URL, and are refused with others. The URL can also have each of them
     * (as `tls_ca` and so on).
     */
    tlsCa?: Pem | undefined;
    /** The client certificate with its chain. It needs `tlsKey`. */
    tlsCert?: Pem | undefined;
    /** The certificate's private key, not encrypted. */
    tlsKey?: Pem | undefined;
    /** The name that the server's certificate must be for. Default: the URL's host. */
    tlsServerName?: string | undefined;
    /** The oldest version of TLS to speak. Default `"1.2"`. */
    tlsMinVersion?: "1.2" | "1.3" | undefined;
    /**
     * Whether to accept any certificate. Anybody on the way can then read the password and grant locks, so only use it to
     * try things out. Default false.
     */
    dangerAcceptInvalidCerts?: boolean | undefined;
    /**
     * Whether to connect at the first use of a lock. Use it for a client that is made at import, without a server. URL and
     * options are checked at once. Default false.
     */
    lazy?: boolean | undefined;
}

/** How a lock is held. */
export interface LockOptions {
    /**
     * How many ms a lease lasts without renewal, and so how long a crashed holder blocks others: 50 to 3,600,000, without
     * `renew` to 86,400,000. Default 10,000.
     */
    ttl?: number | undefined;
    /**
     * Whether the lease is renewed in the background, at each third of its TTL. Without renewal, the lease ends after its
     * TTL. Default true.
     */
    renew?: boolean | undefined;
    /** The longest time in ms that a lease is held. Then it is lost, with the reason `max_hold`. Default: no limit. */
    maxHold?: number | undefined;
    /** A text about the holder that `inspect` shows, at most 128 bytes. Default empty. */
    label?: string | undefined;
    /**
     * The kind of lock in measurements and spans, such as `"orders"` for all locks `order-…`: 1 to 64 bytes. Leave ids out, as groups
     * after the first 100 count as `other`. Default `"default"`.
     */
    group?: string | undefined;
    /**
     * How many replicas of a Redis must have the lock before it is granted. With fewer, the lock is released, and the error
     * says how many had it. Renewals need as many replicas. Default 0.
     */
    minReplicas?: number | undefined;
    /**
     * Whether others may hold the lock too if they also set `shared`: a read-write lock. Without `shared`, one writer holds
     * it alone. Default false.
     */
    shared?: boolean | undefined;
    /**
     * How many may hold the lock at a time, 1 to 1024: a semaphore. `lease.slot` is a holder's slot. By default, one client
     * holds the lock alone.
     */
    slots?: number | undefined;
    /**
     * How many ms this client may keep the lock for its own tasks while another client waits: 1 to 1000, such as 20. The
     * next task gets the lock in microseconds. By default, each release goes to the server.
     */
    linger?: number | undefined;
    /**
     * Whether the end of a `using` waits for the server's answer. Without that wait, a section takes one round trip instead of two. A
     * loss that only the answer shows is then logged, not thrown. `release()` always waits. Default true.
     */
    confirmRelease?: boolean | undefined;
}

/** How to wait for a lock. */
export interface AcquireOptions {
    /** The longest wait in ms; 0 makes one attempt. By default, only an outage of the server ends the wait, after 30 s. */
    timeout?: number | undefined;
    /** A signal that ends the wait. The promise rejects with the signal's reason, and nothing is left behind. */
    signal?: AbortSignal | undefined;
}

/** How a job runs once. */
export interface OnceOptions extends AcquireOptions {
    /** How many ms a dead host keeps the others from the job. Default 10,000. */
    ttl?: number | undefined;
    /** A text about the running host that `inspect` shows. Default empty. */
    label?: string | undefined;
    /** The kind of lock in measurements and spans, as in {@link LockOptions.group}. Default `"default"`. */
    group?: string | undefined;
    /** How many ms a finished job is remembered, counted from its start. Default 7 days. */
    keep?: number | undefined;
}

/** How to campaign in an election. */
export interface ElectionOptions {
    /** A text about this candidate that `leader()` shows, such as its host. Default empty. */
    label?: string | undefined;
    /** The kind of lock in measurements and spans, as in {@link LockOptions.group}. Default `"default"`. */
    group?: string | undefined;
    /** How many ms pass before a dead leader is replaced. Default 10,000. */
    ttl?: number | undefined;
}

/** How to try for a lock. */
export interface TryAcquireOptions {
    /** How many ms the server may take to answer. The default, and the most, is the client's `responseTimeout`. */
    within?: number | undefined;
}

/** How to close a client. */
export interface CloseOptions {
    /**
     * How many ms running work may go on. Leases are renewed until they are released or this time is over. Default 0.
     */
    grace?: number | undefined;
}

type Check = (value: unknown, what: string) => void;

const CONNECT: Record<keyof ConnectOptions, Check> = {
    connectTimeout: ms,
    prefix: text,
    responseTimeout: ms,
    tlsCa: pem,
    tlsCert: pem,
    tlsKey: pem,
    tlsServerName: text,
    tlsMinVersion: text,
    dangerAcceptInvalidCerts: flag,
    lazy: flag,
};

const LOCK: Record<keyof LockOptions, Check> = {
    ttl: ms,
    renew: flag,
    maxHold: ms,
    label: text,
    minReplicas: whole,
    shared: flag,
    slots: (value, what) => whole(value, what, 1),
    linger: ms,
    confirmRelease: flag,
    group: text,
};

const ACQUIRE: Record<keyof AcquireOptions, Check> = { timeout: ms, signal: abortable };

const ONCE: Record<keyof OnceOptions, Check> = { ...ACQUIRE, ttl: ms, label: text, group: text, keep: ms };

const ELECTION: Record<keyof ElectionOptions, Check> = { ttl: ms, label: text, group: text };

const TRY_ACQUIRE: Record<keyof TryAcquireOptions, Check> = { within: ms };

const CLOSE: Record<keyof CloseOptions, Check> = { grace: ms };

const INSTRUMENTATION = { meterProvider: provider("getMeter"), tracerProvider: provider("getTracer"), enabled: flag };

/** Shortens a value for an error. */
function shown(value: unknown): string {
    const kind = value === null ? "null" : typeof value;
    return typeof value === "number" ? String(value) : `of type ${kind}`;
}

function invalid(message: string): never {
    throw new InvalidArgumentError(message);
}

/** Refuses a client of a Redis library in the place where other lock libraries take it. */
function refuseRedisClient(value: unknown): void {
    if (isRedisClient(value)) {
        invalid(
            "a client of ioredis or redis is in the wrong place; write connect(redis), or new DistributedLock(name, { client: redis })",
        );
    }
}

/** Refuses values that are no text. @internal */
export function text(value: unknown, what: string): asserts value is string {
    if (typeof value !== "string") {
        refuseRedisClient(value);
        invalid(`${what} is ${shown(value)}; give a string`);
    }
    // Two names with different lone surrogates would become the same text in UTF-8.
    if (!value.isWellFormed()) {
        invalid(`${what} has lone surrogates; give a text that UTF-8 can write`);
    }
}

/** Refuses values that are no duration. @internal */
export function ms(value: unknown, what: string): asserts value is number {
    if (typeof value !== "number") {
        invalid(`${what} is ${shown(value)}; give ms as a number`);
    }
    if (!(value >= 0 && value < Number.POSITIVE_INFINITY)) {
        invalid(`${what} is ${value}; give a finite time of 0 or more ms, or leave it out for no limit`);
    }
}

function flag(value: unknown, what: string): void {
    if (typeof value !== "boolean") {
        invalid(`${what} is ${shown(value)}; give true or false`);
    }
}

function whole(value: unknown, what: string, least = 0): void {
    if (typeof value !== "number" || !Number.isInteger(value) || value < least || value >= 2 ** 32) {
        invalid(`${what} is ${shown(value)}; give a whole number from ${least} on`);
    }
}

function pem(value: unknown, what: string): void {
    if (typeof value !== "string" && !(value instanceof Uint8Array)) {
        invalid(`${what} is ${shown(value)}; give a path, or PEM as a string or Uint8Array`);
    }
}

function abortable(value: unknown, what: string): void {
    // The check looks at methods, as a test's DOM has another class.
    const { aborted, addEventListener } = (value ?? {}) as Partial<AbortSignal>;
    if (typeof aborted !== "boolean" || typeof addEventListener !== "function") {
        invalid(`${what} is ${shown(value)}; give an AbortSignal`);
    }
}

function provider(method: string): Check {
    return (value, what) => {
        if (typeof (value as Record<string, unknown> | null)?.[method] !== "function") {
            invalid(`${what} has no ${method}(); give a provider of OpenTelemetry, or leave it out for the global one`);
        }
    };
}

const IN_LINE = "leave it out: waiters don't poll, as the server notifies the first one in the queue";
const RENEWED = "leases are renewed in the background";
const IN_URL = "the URL has it: redis://user:password@host:6379/0";

/** Options of redlock, redis-semaphore and Redis clients. */
const ELSEWHERE: Record<string, string> = {
    retryCount: IN_LINE,
    retryDelay: IN_LINE,
    retryInterval: IN_LINE,
    refreshInterval: RENEWED,
    automaticExtensionThreshold: RENEWED,
    onLockLost: "lease.signal aborts when the lease is lost",
    host: IN_URL,
    port: IN_URL,
    username: IN_URL,
    password: IN_URL,
    db: IN_URL,
};

/** Refuses unknown options of a function, with a hint for those of other libraries. @internal */
export function check(
    options: unknown,
    known: Record<string, Check>,
    where: string,
    hints: Record<string, string>,
): void {
    if (options === null || typeof options !== "object" || Array.isArray(options)) {
        // The first option of each function is a time in ms.
        const example = `{ ${Object.keys(known)[0]}: ${typeof options === "number" ? options : "…"} }`;
        invalid(`the options of ${where} are ${shown(options)}; give them by name, such as ${example} (ms)`);
    }
    refuseRedisClient(options);
    if ("aborted" in options) {
        invalid(`the options of ${where} are an AbortSignal; give it by name: acquire({ signal })`);
    }
    for (const [name, value] of Object.entries(options)) {
        const checked = Object.hasOwn(known, name) ? known[name] : undefined;
        if (checked === undefined) {
            const told = { ...ELSEWHERE, ...hints };
            const hint = Object.hasOwn(told, name) ? told[name] : `there are ${Object.keys(known).join(", ")}`;
            invalid(`${where} has no option ${quoted(name)}; ${hint}`);
        }
        if (value !== undefined) {
            checked(value, name);
        }
    }
}

const TTL_HINT = "give ttl to client.lock() for how many ms a lease lasts";
const WAIT_HINT =
    "give ttl (ms) for how long a lease lasts, and acquire({ timeout }) for how many ms to wait for the lock";

/** @internal */
export function checkConnect(options: ConnectOptions): void {
    if (typeof options === "number") {
        invalid(`connect() takes no port; ${IN_URL}`);
    }
    check(options, CONNECT, "connect()", {
        ttl: TTL_HINT,
        timeout: "there are connectTimeout and responseTimeout",
        keyPrefix: "give prefix",
        tls: "there are tlsCa, tlsCert, tlsKey, tlsServerName, tlsMinVersion",
    });
}

/** @internal */
export function connectParts(options: ConnectOptions): ConnectParts {
    checkConnect(options);
    const { tlsCa, tlsCert, tlsKey, lazy: _, ...rest } = options;
    return { ...rest, ...pems({ tlsCa, tlsCert, tlsKey }) } as ConnectParts;
}

/** A path stays a string; PEM becomes bytes. */
function pems(given: Record<string, Pem | undefined>): Record<string, Pem | undefined> {
    const bytes = (value: Pem | undefined) =>
        typeof value === "string" && value.includes("-----BEGIN") ? Buffer.from(value) : value;
    return Object.fromEntries(Object.entries(given).map(([name, value]) => [name, bytes(value)]));
}

/** @internal */
export function lockParts(options: LockOptions): LockParts {
    check(options, LOCK, "lock()", {
        timeout: WAIT_HINT,
        duration: WAIT_HINT,
        lockTimeout: WAIT_HINT,
        acquireTimeout: WAIT_HINT,
        signal: "give it to acquire({ signal })",
    });
    return options as LockParts;
}

/** @internal */
export function checkAcquire(options: AcquireOptions, where = "acquire()"): void {
    check(options, ACQUIRE, where, { ttl: TTL_HINT });
}

/** @internal */
export function checkOnce(options: OnceOptions): void {
    check(options, ONCE, "once()", {});
}

/** @internal */
export function checkElection(options: ElectionOptions): void {
    check(options, ELECTION, "election()", {});
}

/** @internal */
export function checkTryAcquire(options: TryAcquireOptions): void {
    check(options, TRY_ACQUIRE, "tryAcquire()", {
        timeout: "it does not wait for the lock; give within (ms) for how long the server may take to answer",
        ttl: TTL_HINT,
    });
}

/** @internal */
export function checkInstrumentation(options: unknown): void {
    if (typeof options !== "object" || options === null) {
        invalid(
            `the options of FencelockInstrumentation are ${shown(options)}; give { meterProvider, tracerProvider }`,
        );
    }
    check(options, INSTRUMENTATION, "FencelockInstrumentation", {});
}

/** @internal */
export function checkClose(options: CloseOptions): void {
    check(options, CLOSE, "close()", { timeout: "give grace (ms) for how long running work may go on" });
}
