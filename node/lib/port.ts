/**
 * The delivery of the engine's outcomes. Node's loop watches one descriptor, and one call delivers all outcomes. Most of them are
 * numbers in an array that both sides share, as a new value for each would cost more than the lock.
 * Only awaited operations keep the process alive.
 */

import { native } from "#binary";
import { onAbort, reasonOf } from "./abort.js";
import { toError } from "./error.js";
import { record } from "./log.js";
import type { Failure, Port, RecordParts } from "./native.js";

/** Makes a value of an outcome: whether a lease was granted, its number, its fencing token, and the ms that it waited. */
type Make<T> = (granted: number, lease: number, fence: number, waited: number) => T;

/** The receiver of an operation's outcome. */
interface Waiting {
    resolve(value: unknown): void;
    /** Makes a value of the numbers. Without this function, the result is `undefined`. */
    make?: Make<unknown> | undefined;
}

/** The most outcomes that one call delivers, with five numbers each. */
const AT_ONCE = 256;
const EACH = 5;

/** The array into which the engine writes numbers. @internal */
export const numbers = new Float64Array(AT_ONCE * EACH);
const waiting = new Map<number, Waiting>();

function take(number: number): Waiting | undefined {
    const waiter = waiting.get(number);
    waiting.delete(number);
    return waiter;
}

function deliver(count: number, others: unknown[] | null): void {
    for (let at = 0; at < count * EACH; at += EACH) {
        const number = numbers[at] as number;
        const granted = numbers[at + 1] as number;
        const lease = numbers[at + 2] as number;
        const fence = numbers[at + 3] as number;
        const waited = numbers[at + 4] as number;
        const waiter = take(number);
        waiter?.resolve(waiter.make?.(granted, lease, fence, waited));
    }
    for (const [number, failed, outcome] of (others ?? []) as [number, boolean, unknown][]) {
        if (number === 0) {
            record(outcome as RecordParts);
        } else {
            take(number)?.resolve(failed ? rejection(outcome as Failure) : outcome);
        }
    }
}

/**
 * Rejects with an error whose stack shows the functions that await the operation. V8 finds them by the promises that wait for this
 * function. Operations without an error don't pay for it.
 */
async function rejection(failure: Failure): Promise<never> {
    // After these two turns, the operation's own promise waits for this one.
    await undefined;
    await undefined;
    throw toError(failure);
}

/** @internal */
export const port: Port = new native.Port(numbers, deliver);

/** The ports to close at the process's exit. Tests load the package often, and Node warns of more than ten listeners. */
const PORTS = Symbol.for("fencelock.ports");
const shared = process as unknown as Record<symbol, Set<Port> | undefined>;
if (shared[PORTS] === undefined) {
    const ports = new Set<Port>();
    shared[PORTS] = ports;
    // The engine itself notices the end of a terminated worker.
    process.on("exit", () => {
        for (const port of ports) {
            port.end();
        }
    });
}
shared[PORTS].add(port);

/**
 * Returns the outcome of the operation with this number.
 *
 * @param make Makes a value of the numbers. It is only called if a caller gets the value.
 * @internal
 */
export function outcome<T>(number: number, make?: Make<T>): Promise<T> {
    return new Promise((resolve) => {
        waiting.set(number, { resolve: resolve as (value: unknown) => void, make });
    });
}

/** As `outcome`. If the signal aborts, the operation is cancelled, and leaves nothing behind. @internal */
export function outcomeUnless<T>(number: number, signal: AbortSignal, make: Make<T>): Promise<T> {
    if (signal.aborted) {
        port.cancel(number);
        return Promise.reject(reasonOf(signal));
    }
    return new Promise((resolve, reject) => {
        const over = onAbort(signal, () => {
            over();
            waiting.delete(number);
            port.cancel(number);
            reject(reasonOf(signal));
        });
        waiting.set(number, {
            resolve(value) {
                over();
                resolve(value as T);
            },
            make,
        });
    });
}

/** Calls a function when a lease is lost, unless `unwatch` is called before. @internal */
export function watch(lease: number, lost: () => void): void {
    // Leases and operations never share a number.
    waiting.set(lease, { resolve: lost });
    port.watch(lease);
}

/** Ends the watch of a lease that is released or collected. @internal */
export function unwatch(lease: number): void {
    waiting.delete(lease);
}
