/** Refuses a Redis client for fencelock's own API if it has selected a database that its settings don't show. */

import type { Client } from "../api/client.js";
import { clearTimeout, setImmediate, setTimeout } from "../base/globals.js";
import { type RedisClient, readRedisClient, refuseClient, type UntypedFields } from "./clients.js";
import { askForDatabase, probeBeside, writeProbe } from "./probes.js";

/** For how many ms the check waits for a reply. The own API needs only the client's settings, so a blocked client is no mistake. */
const REPLY_TIMEOUT_MS = 2000;

/** Returns the advice for a client that has left the database of its settings. @internal */
export function databaseAdvice(database: number | string = "N"): string {
    return `put the database in its URL instead of selecting it: redis://host:6379/${database}`;
}

/**
 * @param client A client with the Redis client's settings and prefix, which looks for a probe if the server names no database.
 * @throws {InvalidArgumentError} The Redis client uses another database than its settings say.
 * @internal
 */
export async function refuseSelectedDatabase(redis: RedisClient & UntypedFields, client?: Client): Promise<void> {
    // A client without a connection has selected nothing.
    if (redis.isOpen === false || ["wait", "reconnecting"].includes(redis.status)) {
        return;
    }
    const named = Number(readRedisClient(redis).db ?? 0);
    const reported = await inTime(askForDatabase(redis));
    if (typeof reported === "number" && reported !== named) {
        refuseClient(`has selected database ${reported}, but its settings name ${named}`, databaseAdvice(reported));
    }
    if (reported === undefined && client !== undefined) {
        const probe = probeBeside("connect");
        const isWritten = String(await inTime(writeProbe(redis, probe).catch(() => undefined))) === probe.token;
        if (isWritten && !(await client.deleteProbe(probe).catch(() => true))) {
            refuseClient(`does not write its keys to ${client.server}, which its settings name`, databaseAdvice());
        }
    }
}

function inTime<T>(reply: Promise<T>): Promise<T | "overdue"> {
    return new Promise((resolve, reject) => {
        // After a stall of the event loop, timers run before replies that have arrived are read.
        const timer = setTimeout(() => setImmediate(resolve, "overdue"), REPLY_TIMEOUT_MS);
        reply.then(resolve, reject).finally(() => clearTimeout(timer));
    });
}
