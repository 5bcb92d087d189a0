/**
 * Ends a drop-in's waits when the program closes its Redis client, as in the replaced libraries. fencelock has connections of its
 * own, which other Redis clients share, so they stay open.
 */

import { EventEmitter } from "node:events";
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
    on?(event: string, listener: (this: Closable) => void): unknown;
    quit?(): unknown;
    close?(): unknown;
}

/** How often a client is checked while it waits to reconnect, in ms. */
const CHECK_INTERVAL_MS = 20;

/** The watch of one Redis client, which all proxies of that client share. */
interface Watch {
    /** It is aborted for as long as the client is closed. */
    controller: AbortController;
    /** Whether the next check is scheduled. Each failed attempt emits `reconnecting` again, and must not add a timer. */
    isPolled: boolean;
}

/** The watches by client, and by their listener for `end`: a new proxy has another identity than its client, but the same listeners. */
const watches = new WeakMap<object, Watch>();

/** Whether ioredis or node-redis 3 is closed. A later node-redis looks the same before its first connection. */
function hasEnded({ status, closing, manuallyClosing }: Closable): boolean {
    // An ioredis that is closed without a connection keeps one of these states forever.
    const isStopped = manuallyClosing === true && (status === "reconnecting" || status === "disconnecting");
    return status === "end" || closing === true || isStopped;
}

function markClosed(watch: Watch | undefined): void {
    watch?.controller.abort(new ClosedError("the Redis client is closed; connect it, or use another one"));
}

function checkClosed(client: Closable, watch: Watch): void {
    if (hasEnded(client) && !watch.controller.signal.aborted) {
        markClosed(watch);
    }
}

/** Polls an ioredis while it waits to reconnect, as closing it in that state emits no event. */
function pollWhileReconnecting(client: Closable, watch: Watch): void {
    checkClosed(client, watch);
    if (client.status === "reconnecting" && !hasEnded(client) && !watch.isPolled) {
        watch.isPolled = true;
        setTimeout(() => {
            watch.isPolled = false;
            pollWhileReconnecting(client, watch);
        }, CHECK_INTERVAL_MS).unref?.();
    }
}

function newController(): AbortController {
    const controller = new AbortController();
    // This callback keeps the signal's shared listener in place. Otherwise each acquire would add and remove it.
    onAbort(controller.signal, () => undefined);
    return controller;
}

function startWatch(client: Closable): Watch {
    const watch = { controller: newController(), isPolled: false };
    // The listeners read `this`, the real client: a proxy may be revoked, or lead to another client later.
    function onEnd(this: Closable): void {
        // node-redis 3 also emits `end` before it reconnects.
        if (hasEnded(this) || this.isOpen === false) {
            markClosed(watch);
        }
    }
    watches.set(onEnd, watch);
    client.on?.("end", onEnd);
    client.on?.("connect", () => {
        if (watch.controller.signal.aborted) {
            watch.controller = newController();
        }
    });
    client.on?.("disconnecting", function () {
        checkClosed(this, watch);
    });
    client.on?.("reconnecting", function () {
        pollWhileReconnecting(this, watch);
    });
    pollWhileReconnecting(client, watch);
    return watch;
}

/** Returns the watch of a Redis client, and starts it if necessary; `undefined` for other clients. */
function watchOf(given: AnyClient): Watch | undefined {
    const client = unwrapClient(given) as Closable;
    let watch = watches.get(client);
    if (watch === undefined) {
        if (!isKnownRedisClient(client)) {
            return undefined;
        }
        // Bypass the client's own `listeners`, as a proxy may make each method async.
        const listeners = EventEmitter.prototype.listeners.call(client, "end");
        watch = listeners.map((listener) => watches.get(listener)).find(Boolean) ?? startWatch(client);
        watches.set(client, watch);
    }
    checkClosed(client, watch);
    return watch;
}

/** Returns a signal that aborts with a `ClosedError` when a Redis client is closed; `undefined` for other clients. @internal */
export function closeSignalOf(given: AnyClient): AbortSignal | undefined {
    return watchOf(given)?.controller.signal;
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
    // `AbortSignal.any` would not follow a signal of another implementation, such as a polyfill's.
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
    markClosed(watchOf(client));
    return Promise.resolve((quit ?? close)?.call(client));
}
