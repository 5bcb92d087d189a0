/** Helpers for abort signals. */

import { queueMicrotask } from "./globals.js";

/**
 * The one listener that all waits on an abort signal share. A listener for each wait would take quadratic time, as a signal
 * searches its listeners whenever one is added or removed.
 */
interface SharedListener {
    readonly callbacks: Set<() => void>;
    readonly dispatch: () => void;
}

const listeners = new WeakMap<AbortSignal, SharedListener>();

/** Calls a function when a signal aborts. Returns a function that removes that callback. @internal */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
    const { callbacks, dispatch } = listeners.get(signal) ?? addSharedListener(signal);
    callbacks.add(callback);
    return () => {
        callbacks.delete(callback);
        if (callbacks.size === 0) {
            signal.removeEventListener("abort", dispatch);
            listeners.delete(signal);
        }
    };
}

/**
 * Returns a controller whose listeners run in a microtask after its abort. A lease's signal can abort whenever the program reads
 * `lease.signal`, so `if (!lease.signal.aborted) await once(lease.signal, "abort")` would miss an event that fired at once.
 *
 * @internal
 */
export function deferringController(): AbortController {
    const controller = new AbortController();
    controller.signal.addEventListener("abort", deferEvent, { once: true });
    return controller;
}

function deferEvent(event: Event): void {
    const { target } = event;
    event.stopImmediatePropagation();
    // A DOM library for tests may have replaced the global `Event`, but not `AbortController`.
    queueMicrotask(() => target?.dispatchEvent(new (event.constructor as typeof Event)("abort")));
}

/** Returns the signal's reason, or an `AbortError` for the signals of older DOM libraries, which have none. @internal */
export function reasonOf(signal: AbortSignal): unknown {
    return signal.reason ?? new DOMException("This operation was aborted", "AbortError");
}

function addSharedListener(signal: AbortSignal): SharedListener {
    const callbacks = new Set<() => void>();
    const dispatch = () => {
        for (const callback of callbacks) {
            callback();
        }
    };
    const listener = { callbacks, dispatch };
    listeners.set(signal, listener);
    signal.addEventListener("abort", dispatch, { once: true });
    return listener;
}

/** Waits for some work, unless the signal aborts first. The work goes on in that case. @internal */
export function untilAborted(work: Promise<void>, signal: AbortSignal | undefined): Promise<void> {
    if (signal === undefined) {
        return work;
    }
    return new Promise((resolve, reject) => {
        const removeListener = onAbort(signal, () => reject(reasonOf(signal)));
        work.then(resolve, reject).finally(removeListener);
    });
}
