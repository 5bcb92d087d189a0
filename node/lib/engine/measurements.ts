/**
 * What the clients measure: acquires, waits, leases, losses, renewals and round trips. Nothing is measured without a subscriber.
 * `fencelock/otel` passes the measurements to OpenTelemetry.
 */

import { native } from "#binary";
import { repeat } from "#runtime";
import { InvalidArgumentError } from "../base/error.js";
import type { Instrument, Series } from "../base/series.js";
import type { Meter } from "../native.js";
import { warnOfObserverError } from "./log.js";

export type { Instrument, Series };

/** A function that receives the series of each flush. The list may be empty. */
export type Listener = (series: readonly Series[]) => void;

/** The ms between two automatic flushes. */
const FLUSH_INTERVAL_MS = 1000;

const subscribers = new Set<{ readonly listener: Listener; hasFailed: boolean }>();
let collector: { readonly meter: Meter; readonly end: () => void } | undefined;
let isFlushing = false;

/** Returns every instrument. */
export function instruments(): Instrument[] {
    return JSON.parse(native.Meter.instruments());
}

/**
 * Calls a function with the measurements of all clients: every second, at each {@link flush}, and at the exit. Edge workers only have
 * `flush`. Leases and waits that began before the first subscription are not counted. Nor does the native module count the leases that
 * the exit ends, as they last through the exit handlers: close the client first.
 *
 * Every subscriber of a thread receives all series. The native module measures the whole process, and only the thread with the oldest
 * subscription receives its series. With the WebAssembly module, each thread receives those of its own clients.
 *
 * @param listener The function. Its first error is logged as a warning, and it stays subscribed.
 * @returns A function that flushes a last time, and unsubscribes.
 * @throws {InvalidArgumentError} The listener is not a function.
 */
export function subscribe(listener: Listener): () => void {
    if (typeof listener !== "function") {
        throw new InvalidArgumentError("subscribe() takes a function: measurements.subscribe((series) => …)");
    }
    const subscriber = { listener, hasFailed: false };
    collector ??= { meter: native.Meter.start(), end: repeat(flush, FLUSH_INTERVAL_MS) };
    subscribers.add(subscriber);
    return () => {
        if (subscribers.has(subscriber)) {
            flush();
        }
        subscribers.delete(subscriber);
        if (subscribers.size === 0) {
            collector?.end();
            collector?.meter.stop();
            collector = undefined;
        }
    };
}

/** Passes the measurements to the subscribers now. It does nothing if there are none, or if it is called from a subscriber. */
export function flush(): void {
    if (collector === undefined || isFlushing) {
        return;
    }
    isFlushing = true;
    try {
        const series: Series[] = JSON.parse(collector.meter.take());
        for (const subscriber of [...subscribers]) {
            const fail = (error: unknown): void => {
                if (!subscriber.hasFailed) {
                    subscriber.hasFailed = true;
                    warnOfObserverError("a subscriber of measurements", error);
                }
            };
            try {
                // An earlier listener may have unsubscribed this one.
                const result: unknown = subscribers.has(subscriber) && subscriber.listener(series);
                // An unhandled rejection would end the process, possibly while it holds a lock.
                if (result instanceof Promise) {
                    result.catch(fail);
                }
            } catch (error) {
                fail(error);
            }
        }
    } finally {
        isFlushing = false;
    }
}
