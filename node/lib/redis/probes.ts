/**
 * Reads and writes keys through the program's own Redis client, to find out whether fencelock's connections see the same ones. That
 * client may be blocked, disconnected or mocked, so no caller depends on its reply.
 */

import { clearTimeout, randomBytes, setImmediate, setTimeout } from "../base/globals.js";
import { kindOf, type RedisClient, type UntypedFields } from "./clients.js";

/** For how many ms a caller waits for a reply. The client may have to connect first. */
const REPLY_TIMEOUT_MS = 2000;
/** The wait in ms if the client may be blocked, or a lease is short. It allows for a round trip. */
const SHORT_REPLY_TIMEOUT_MS = 300;
/** For how many ms a probe's key stays if fencelock does not find it. @internal */
export const PROBE_TTL = 60_000;
/** How many characters of the lock's name begin a probe's key, so that an ACL or a wrapper treats both alike. */
const PROBE_NAME_LENGTH = 100;

// The replaced libraries lock by scripts. These never go to a replica, and the fork of redlock chooses its database in them.
const SELECT = 'if ARGV[1] ~= "" then redis.pcall("SELECT", ARGV[1]) end';
const READ = `${SELECT} return redis.call("GET", KEYS[1]) or ""`;
const WRITE = `${SELECT} redis.call("SET", KEYS[1], ARGV[2], "PX", ${PROBE_TTL}) return ARGV[2]`;

/** The outcome of a call that has not ended in time. @internal */
export const OVERDUE = Symbol("overdue");

/** A short-lived key that the Redis client writes, and fencelock then has to find. @internal */
export interface Probe {
    readonly key: string;
    readonly token: string;
}

/** @internal */
export function probeBeside(lock: string): Probe {
    const token = Buffer.from(randomBytes(16)).toString("hex");
    return { key: `${[...lock].slice(0, PROBE_NAME_LENGTH).join("")}:probe-${token}`, token };
}

/**
 * Returns for how many ms to wait for the reply to the client's next command. Half of a lease's `remaining` ms are spared, and little
 * time if that command has to queue behind another, such as `BLPOP`. From version 4 on, node-redis hides its queue.
 *
 * @internal
 */
export function replyTimeoutOf(client: UntypedFields, remaining = Number.POSITIVE_INFINITY): number {
    const isBusy =
        (client.status === "ready" && client.commandQueue?.length > 0) ||
        (client.ready && client.command_queue?.length > 0);
    return Math.min(Math.max(isBusy ? 0 : remaining / 2, SHORT_REPLY_TIMEOUT_MS), REPLY_TIMEOUT_MS);
}

/** Returns the outcome of a call of the Redis client, or {@link OVERDUE} after `timeout` ms. @internal */
export function inTime<T>(call: Promise<T>, timeout = REPLY_TIMEOUT_MS): Promise<T | typeof OVERDUE> {
    return new Promise((resolve, reject) => {
        // After a stall of the event loop, timers run before replies that have arrived are read.
        const timer = setTimeout(() => setImmediate(resolve, OVERDUE), timeout);
        call.then(resolve, reject).finally(() => clearTimeout(timer));
    });
}

/** Calls a method that takes a callback, or returns a promise, or both. @internal */
export function callWithCallback(client: UntypedFields, method: string, ...args: unknown[]): Promise<unknown> {
    return new Promise((resolve, reject) => {
        const result = client[method](...args, (error: unknown, reply: unknown) =>
            error ? reject(error) : resolve(reply),
        );
        result?.then?.(resolve, reject);
    });
}

/** Returns the value of a key, which is empty for a missing one; `undefined` if the client fails. @internal */
export function readKey(client: RedisClient, key: string, database?: number): Promise<string | undefined> {
    return textOf(runScript(client, READ, key, [String(database ?? "")]));
}

/** Writes a probe, and returns whether the server has confirmed that; `undefined` if the client fails. @internal */
export async function writeProbe(
    client: RedisClient,
    { key, token }: Probe,
    database?: number,
): Promise<boolean | undefined> {
    const reply = await textOf(runScript(client, WRITE, key, [String(database ?? ""), token]));
    return reply === undefined ? undefined : reply === token;
}

/** Asks the server which database the client's connection has selected. @internal */
export async function askForDatabase(client: RedisClient & UntypedFields): Promise<number | undefined> {
    const kind = kindOf(client);
    const ask = async () =>
        kind === "ioredis" ? client.call("CLIENT", "INFO") : modernOf(client).sendCommand(["CLIENT", "INFO"]);
    // A lazy client has selected nothing, and must not be connected.
    const canAsk = kind === "node-redis" || (kind === "ioredis" && client.status !== "wait");
    const info = canAsk ? await textOf(ask()) : undefined;
    const found = typeof info === "string" ? /\bdb=(\d+)/.exec(info) : null;
    return found ? Number(found[1]) : undefined;
}

function textOf(reply: Promise<unknown>): Promise<string | undefined> {
    return reply.then(String).catch(() => undefined);
}

function modernOf(client: UntypedFields): UntypedFields {
    return client.options?.legacyMode ? client.v4 : client;
}

async function runScript(given: RedisClient, script: string, key: string, args: string[]): Promise<unknown> {
    const client: UntypedFields = given;
    const kind = kindOf(given);
    if (kind === "node-redis-3") {
        return await callWithCallback(client, "eval", [script, 1, key, ...args]);
    }
    if (!kind?.startsWith("ioredis")) {
        // Programs use this command in lower case, so their tests may have stubbed that name.
        return await modernOf(client).EVAL(script, { keys: [key], arguments: args });
    }
    if (client.status !== "wait") {
        return await client.eval(script, 1, key, ...args);
    }
    // The client has `lazyConnect`. If this call connected it, it would keep alive a program that never closes it.
    const copy = client.duplicate().on("error", () => undefined);
    try {
        const reply = await inTime(copy.eval(script, 1, key, ...args));
        if (reply === OVERDUE) {
            throw new Error("the copy of the client got no reply");
        }
        return reply;
    } finally {
        copy.disconnect();
    }
}
