/** Counts the commands by which a Redis client switches to another database without its settings showing it. */

import { kindOf, type RedisClient, type UntypedFields } from "./clients.js";

/** What a Redis client has sent since fencelock wrapped its methods. @internal */
export interface Session {
    /** How many commands have chosen a database that the client's settings don't show. */
    selections: number;
    /** Whether this kind of client can choose a database that its settings don't show. */
    readonly needsWatcher: boolean;
    /** fencelock's wrapper of the client's `sendCommand`. The program may have replaced it since. */
    watcher?: unknown;
}

type Observer = (session: Session, sent: UntypedFields) => void;

/**
 * Each session, under its client and under fencelock's wrappers of that client's methods. A proxy of the client is a different
 * object, but has the same methods.
 */
const sessions = new WeakMap<object, Session>();

const SELECTS = /^(select|reset)$/i;

function observeIoredis(session: Session, command: UntypedFields): void {
    // ioredis records the database itself, but only for the name in lower case.
    session.selections += Number(command?.name !== "select" && SELECTS.test(command?.name));
}

function countSelects(session: Session, words: unknown): void {
    session.selections += Number(SELECTS.test(String(Array.isArray(words) ? words[0] : words)));
}

function observeBatch(session: Session, commands: UntypedFields): void {
    for (const { args } of Array.isArray(commands) ? commands : []) {
        countSelects(session, args);
    }
}

function observeSelect(session: Session): void {
    session.selections += 1;
}

/**
 * The methods through which each kind of client sends commands. Two kinds need no watching: node-redis 3 records each `SELECT`
 * itself, and a cluster has no `SELECT`.
 */
const OBSERVERS: Record<string, Record<string, Observer>> = {
    ioredis: { sendCommand: observeIoredis },
    "node-redis": {
        sendCommand: countSelects,
        _executeMulti: observeBatch,
        _executePipeline: observeBatch,
        // In node-redis 4, these methods bypass `sendCommand`.
        multiExecutor: observeBatch,
        select: observeSelect,
        SELECT: observeSelect,
    },
};

/**
 * Returns the session of a Redis client, and wraps the client's methods to count its `SELECT` commands. If the program has
 * overridden one of those methods, none is wrapped.
 *
 * @internal
 */
export function sessionOf(redis: RedisClient & UntypedFields): Session {
    // node-redis derives its views, such as that of `withTypeMapping`, from `_self`.
    const client: UntypedFields = redis._self ?? redis;
    const known = sessions.get(client) ?? sessions.get(client.sendCommand);
    if (known !== undefined) {
        sessions.set(client, known);
        return known;
    }
    const observers = Object.entries(OBSERVERS[kindOf(redis) ?? ""] ?? {}).filter(([name]) => name in client);
    const session: Session = { selections: 0, needsWatcher: observers.length > 0 };
    sessions.set(client, session);
    if (observers.every(([name]) => isMethodOfClass(client, name))) {
        for (const [name, observe] of observers) {
            watch(client, name, session, observe);
        }
    }
    return session;
}

/**
 * Whether a method comes straight from the client's class. That is false for an override on the client, and for an object from
 * `Object.create(client)`, which inherits from another client.
 */
function isMethodOfClass(client: UntypedFields, name: string): boolean {
    const prototype = Object.getPrototypeOf(client) ?? {};
    // node-redis gives each client the field `select` as an alias.
    return (
        Object.hasOwn(prototype, "constructor") && (!Object.hasOwn(client, name) || client[name] === prototype.SELECT)
    );
}

function watch(client: UntypedFields, name: string, session: Session, observe: Observer): void {
    const prototype = Object.getPrototypeOf(client);
    // The class's method is looked up for each use, as tracing or a test may patch it later.
    const method = () => prototype[name] ?? prototype.SELECT;
    function watcher(this: UntypedFields, ...args: UntypedFields[]): unknown {
        observe(session, args[0] as UntypedFields);
        return method().apply(this, args);
    }
    // A program's test may spy on the class's method, and read the spy's fields through the client. So forward those.
    Object.setPrototypeOf(watcher, new Proxy(Function.prototype, { get: (_, key) => method()[key] }));
    sessions.set(watcher, session);
    Reflect.defineProperty(client, name, { value: watcher, writable: true, configurable: true });
    if (name === "sendCommand") {
        session.watcher = watcher;
    }
}

/**
 * Whether a client may send a `SELECT` that is not counted, as fencelock's wrapper of `sendCommand` is missing or was replaced.
 *
 * @internal
 */
export function evadesWatch(client: UntypedFields, session: Session): boolean {
    return session.needsWatcher && client.sendCommand !== session.watcher;
}

/** Returns the `sendCommand` that a client had before fencelock wrapped it. @internal */
export function unwatchedSendCommand(client: UntypedFields): unknown {
    const method = client.sendCommand;
    return sessions.has(method) ? unwatchedSendCommand(Object.getPrototypeOf(client)) : method;
}
