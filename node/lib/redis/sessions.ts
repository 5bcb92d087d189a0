/**
 * Watches a Redis client for the commands that change the state of its connection. No setting shows a database that a raw `SELECT`
 * has chosen, or an open transaction.
 */

import { kindOf, type RedisClient, type UntypedFields } from "./clients.js";

/** What a Redis client has sent since its watch began. @internal */
export interface Session {
    /** How many commands have chosen a database that the client's settings don't show. */
    selections: number;
    /** The socket of ioredis on which a transaction is open. A new connection has none. */
    transactionSocket?: unknown;
}

type Observer = (session: Session, client: UntypedFields, sent: UntypedFields) => void;

/** The sessions by the methods that watch them: a new proxy has another identity than its client, but the same methods. */
const sessions = new WeakMap<object, Session>();
/** The watching methods that have replaced no method of the program. */
const plainWatchers = new WeakSet<object>();

const SELECTS = /^(select|reset)$/i;
const CHANGES_SESSION = /^(select|reset|multi|exec|discard)$/i;

function observeIoredis(session: Session, client: UntypedFields, command: UntypedFields): void {
    const name = command?.name;
    if (!CHANGES_SESSION.test(name)) {
        return;
    }
    if (!SELECTS.test(name)) {
        session.transactionSocket = name.toLowerCase() === "multi" ? client.stream : undefined;
    } else if (name !== "select") {
        // ioredis records the database itself, but only for the name in lower case.
        session.selections += 1;
    }
}

function observeWords(session: Session, _: unknown, words: unknown): void {
    session.selections += Number(SELECTS.test(String(Array.isArray(words) ? words[0] : words)));
}

function observeBatch(session: Session, client: unknown, commands: UntypedFields): void {
    for (const { args } of Array.isArray(commands) ? commands : []) {
        observeWords(session, client, args);
    }
}

function observeSelect(session: Session): void {
    session.selections += 1;
}

/** The methods through which each kind of client sends commands. node-redis 3 records each `SELECT`, and a cluster has none. */
const OBSERVERS: Record<string, Record<string, Observer>> = {
    ioredis: { sendCommand: observeIoredis },
    "node-redis": {
        sendCommand: observeWords,
        _executeMulti: observeBatch,
        _executePipeline: observeBatch,
        // Version 4 sends these past `sendCommand`.
        multiExecutor: observeBatch,
        select: observeSelect,
        SELECT: observeSelect,
    },
};

/** Returns the session of a Redis client, and starts to watch it if necessary. @internal */
export function sessionOf(redis: RedisClient & UntypedFields): Session {
    // node-redis derives its views, such as that of `withTypeMapping`, from `_self`.
    const client: UntypedFields = redis._self ?? redis;
    const known = sessions.get(Object.getOwnPropertyDescriptor(client, "sendCommand")?.value);
    if (known !== undefined) {
        return known;
    }
    const session = { selections: 0 };
    for (const [name, observe] of Object.entries(OBSERVERS[kindOf(redis) ?? ""] ?? {})) {
        if (typeof client[name] === "function") {
            watch(client, name, session, observe);
        }
    }
    return session;
}

function watch(client: UntypedFields, name: string, session: Session, observe: Observer): void {
    const own = Object.getOwnPropertyDescriptor(client, name)?.value;
    const prototype = Object.getPrototypeOf(client);
    function watcher(this: UntypedFields, ...args: UntypedFields[]): unknown {
        observe(session, this, args[0] as UntypedFields);
        // The class's method is looked up for each call, as tracing or a test may patch it later.
        return (own ?? prototype[name]).apply(this, args);
    }
    if (typeof (own ?? prototype?.[name]) === "function") {
        sessions.set(watcher, session);
        if (own === undefined) {
            plainWatchers.add(watcher);
        }
        Reflect.defineProperty(client, name, { value: watcher, writable: true, configurable: true });
    }
}

/** Returns the `sendCommand` that a client would have without its watch. @internal */
export function unwatchedSendCommand(client: UntypedFields): unknown {
    const method = client.sendCommand;
    return plainWatchers.has(method) ? Object.getPrototypeOf(client).sendCommand : method;
}
