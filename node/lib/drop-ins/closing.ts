/**
 * Ends a drop-in's waits when the program closes its Redis client, as in the replaced libraries. fencelock has connections of its
 * own, which other Redis clients share, so they stay open.
 */

import { onAbort, reasonOf } from "../base/abort.js";
import { ClosedError } from "../base/error.js";
import { setTimeout } from "../base/globals.js";
import { isKnownRedisClient } from "../redis/clients.js";
import { type AnyClient, unwrapClient } from "./clients.js";

/** The members of a Redis client that show its state. Each library has only some. */
interface Closable {
    readonly status?: unknown;
    readonly closing?: unknown;
    readonly isOpen?: unknown;
    readonly manuallyClosing?: unknown;
    on?(event: string, listener: () => void): unknown;
    quit?(): unknown;
    close?(): unknown;
}

/** How often a client is checked while it waits to reconnect, in ms. */
const CHECK_INTERVAL_MS = 20;

/** For each Redis client, a controller that is aborted for as long as the client is closed. */
const controllers = new WeakMap<object, AbortController>();

/** The clients whose next check is scheduled. Each failed attempt emits `reconnecting` again, and must not add a timer. */
const polledClients = new WeakSet<object>();

/** Whether ioredis or node-redis 3 is closed. A later node-redis looks the same before its first connection. */
function hasEnded({ status, closing, manuallyClosing }: Closable): boolean {
    // An ioredis that is closed without a connection keeps one of these states forever.
    const isStopped = manuallyClosing === true && (status === "reconnecting" || status === "disconnecting");
    return status === "end" || closing === true || isStopped;
}

function markClosed(client: object): void {
    controllers.get(client)?.abort(new ClosedError("the Redis client is closed; connect it, or use another one"));
}

function checkClosed(client: Closable): void {
    if (hasEnded(client) && !controllers.get(client)?.signal.aborted) {
        markClosed(client);
    }
}

/** Polls an ioredis while it waits to reconnect, as closing it in that state emits no event. */
function pollWhileReconnecting(client: Closable): void {
    checkClosed(client);
    if (client.status === "reconnecting" && !hasEnded(client) && !polledClients.has(client)) {
        polledClients.add(client);
        setTimeout(() => {
            polledClients.delete(client);
            pollWhileReconnecting(client);
        }, CHECK_INTERVAL_MS).unref?.();
    }
}

function markOpen(client: object): void {
    const controller = new AbortController();
    // This callback keeps the signal's shared listener in place. Otherwise each acquire would add and remove it.
    onAbort(controller.signal, () => undefined);
    controllers.set(client, controller);
}

function watch(client: Closable): void {
    markOpen(client);
    // node-redis 3 also emits `end` before it reconnects.
    client.on?.("end", () => (hasEnded(client) || client.isOpen === false) && markClosed(client));
    client.on?.("connect", () => controllers.get(client)?.signal.aborted && markOpen(client));
    client.on?.("disconnecting", () => checkClosed(client));
    client.on?.("reconnecting", () => pollWhileReconnecting(client));
    pollWhileReconnecting(client);
}

/** Returns a signal that aborts with a `ClosedError` when a Redis client is closed; `undefined` for other clients. @internal */
export function closeSignalOf(given: AnyClient): AbortSignal | undefined {
    const client = unwrapClient(given);
    if (controllers.has(client)) {
        checkClosed(client as Closable);
    } else if (isKnownRedisClient(client)) {
        watch(client as Closable);
    }
    return controllers.get(client)?.signal;
}

/** Runs an acquire with a signal that aborts when the client is closed, or when the caller's own signal aborts. @internal */
export async function untilClosed<T>(
    given: AnyClient,
    own: AbortSignal | undefined,
    acquire: (signal: AbortSignal | undefined) => Promise<T>,
): Promise<T> {
    const closed = closeSignalOf(given);
    if (!own || own.aborted || !closed || closed.aborted) {
        return await acquire(own?.aborted ? own : (closed ?? own));
    }
    // `AbortSignal.any` needs Node 20.3.
    const either = new AbortController();
    const removers = [own, closed].map((signal) => onAbort(signal, () => either.abort(reasonOf(signal))));
    try {
        return await acquire(either.signal);
    } finally {
        for (const remove of removers) {
            remove();
        }
    }
}

/** Closes a client of any library. @internal */
export function quitClient(client: AnyClient): Promise<unknown> {
    const { quit, close } = client as Closable;
    // The client emits `end` only after its `quit` has returned.
    closeSignalOf(client);
    markClosed(unwrapClient(client));
    return Promise.resolve((quit ?? close)?.call(client));
}
