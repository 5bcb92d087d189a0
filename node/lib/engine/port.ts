/**
 * Turns the engine's outcomes into promises. The event loop watches one descriptor, and one call delivers a batch of outcomes. Most
 * are numbers in an array that both sides share, as allocating a value for each would cost more than the lock operation.
 * Only pending operations keep the process alive.
 */

import { native } from "#binary";
import { onAbort, reasonOf } from "../base/abort.js";
import { type LossReason, toError } from "../base/error.js";
import type { CredentialsRequest, Failure, Port, RecordParts } from "../native.js";
import { respondWithCredentials } from "./credentials.js";
import { endAtExit } from "./exit.js";
import { logEngineRecord } from "./log.js";

/** Builds a result from an outcome's numbers: whether a lease was granted, its number, its fencing token, the ms that it waited. */
type Decode<T> = (granted: number, lease: number, fence: number, waited: number) => T;

/** The receiver of an operation's outcome. */
interface Receiver {
    resolve(value: unknown): void;
    /** Builds the result from the outcome's numbers. Without this function, the result is `undefined`. */
    decode?: Decode<unknown> | undefined;
}

/** The most outcomes that one call delivers, with five numbers each. */
const BATCH_SIZE = 256;
const NUMBERS_PER_OUTCOME = 5;

/** The array into which the engine writes numbers. @internal */
export const numbers = new Float64Array(BATCH_SIZE * NUMBERS_PER_OUTCOME);
const receivers = new Map<number, Receiver>();

function takeReceiver(number: number): Receiver | undefined {
    const receiver = receivers.get(number);
    receivers.delete(number);
    return receiver;
}

function deliver(count: number, others: unknown[] | null): void {
    for (let at = 0; at < count * NUMBERS_PER_OUTCOME; at += NUMBERS_PER_OUTCOME) {
        const number = numbers[at] as number;
        const granted = numbers[at + 1] as number;
        const lease = numbers[at + 2] as number;
        const fence = numbers[at + 3] as number;
        const waited = numbers[at + 4] as number;
        const receiver = takeReceiver(number);
        receiver?.resolve(receiver.decode?.(granted, lease, fence, waited));
    }
    for (const [number, failed, outcome] of (others ?? []) as [number, boolean, unknown][]) {
        if (number === 0) {
            handleEvent(outcome as RecordParts | CredentialsRequest);
        } else {
            takeReceiver(number)?.resolve(failed ? rejectWithStack(outcome as Failure) : outcome);
        }
    }
}

/** Handles an event that belongs to no operation. */
function handleEvent(event: RecordParts | CredentialsRequest): void {
    if ("source" in event) {
        void respondWithCredentials(event);
    } else {
        logEngineRecord(event);
    }
}

/**
 * Rejects with an error whose stack shows the functions that await the operation. V8 finds them through the promises that wait for
 * this async function. Successful operations don't pay for it.
 */
async function rejectWithStack(failure: Failure): Promise<never> {
    // Wait for two microtasks, so that the operation's promise is chained to this function's before the stack is captured.
    await undefined;
    await undefined;
    throw toError(failure);
}

/** @internal */
export const port: Port = new native.Port(numbers, deliver);

endAtExit(port);

/**
 * Returns the outcome of the operation with this number.
 *
 * @param decode Builds the result from the outcome's numbers. It is only called if the result goes to a caller.
 * @internal
 */
export function outcome<T>(number: number, decode?: Decode<T>): Promise<T> {
    return new Promise((resolve) => {
        receivers.set(number, { resolve: resolve as (value: unknown) => void, decode });
    });
}

/** Like `outcome`, but cancels the operation and rejects if the signal aborts. @internal */
export function abortableOutcome<T>(number: number, signal: AbortSignal, decode?: Decode<T>): Promise<T> {
    if (signal.aborted) {
        port.cancel(number);
        return Promise.reject(reasonOf(signal));
    }
    return new Promise((resolve, reject) => {
        const removeListener = onAbort(signal, () => {
            removeListener();
            receivers.delete(number);
            port.cancel(number);
            reject(reasonOf(signal));
        });
        receivers.set(number, {
            resolve(value) {
                removeListener();
                resolve(value as T);
            },
            decode,
        });
    });
}

/** Cancels an operation and rejects its promise, unless its outcome was delivered. @internal */
export function abort(number: number, error: Error): void {
    port.cancel(number);
    takeReceiver(number)?.resolve(Promise.reject(error));
}

/** Calls a function when a lease is lost, unless `unwatch` is called before. @internal */
export function watch(lease: number, lost: (reason: LossReason) => void): void {
    // Leases and operations never share a number.
    receivers.set(lease, { resolve: lost as (value: unknown) => void });
    port.watch(lease);
}

/** Like `watch`, for the first loss in a set of leases. @internal */
export function watchSet(set: number, lost: () => void): void {
    receivers.set(set, { resolve: lost });
    port.watchSet(set);
}

/** Ends the watch of a lease or a set that is released or collected. @internal */
export function unwatch(number: number): void {
    receivers.delete(number);
}
