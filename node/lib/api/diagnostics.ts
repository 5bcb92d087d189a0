/**
 * Publishes acquires, losses and measurements on Node's diagnostics channels, and passes acquires to `fencelock/otel`.
 *
 * - `fencelock:acquire` is a tracing channel, whose message is an {@link AcquireMessage}.
 * - `fencelock:loss` has a {@link LossMessage}, for leases that were acquired after you subscribed and haven't been
 *   garbage-collected.
 * - `fencelock:measurements` has all metrics, once a second. Messages start with the first acquire after you subscribe.
 *
 * Edge workers have no diagnostics channels.
 */

import { channels } from "#runtime";
import { reasonOf } from "../base/abort.js";
import { FencelockError, type LockLostError } from "../base/error.js";
import { subscribe } from "../engine/measurements.js";
import type { Lease } from "./lease.js";
import type { Lock } from "./lock.js";
import type { AcquireOptions } from "./options.js";

/** A message of the tracing channel `fencelock:acquire`. All events of one acquire have the same object. */
export interface AcquireMessage {
    /** The lock; the first one of several. */
    readonly lock: Lock;
    /** The lock's group; `default` without one. */
    readonly group: string;
    /** How the acquire ended: `acquired`, `busy`, `cancelled`, or the `kind` of another error. */
    outcome?: string;
    /** The lease; `null` for a try that found the lock taken. */
    result?: Lease | null;
    /** The error, or the reason of the signal. */
    error?: unknown;
}

/** A message of the channel `fencelock:loss`. */
export interface LossMessage {
    /** The lease that was lost. */
    readonly lease: Lease;
    /** The error. Its `reason` says why. */
    readonly error: LockLostError;
}

/** Called when an acquire starts. Returns the function to call when it ends. Neither may throw. @internal */
export type Tracer = (message: AcquireMessage) => ((lease: Lease | null) => void) | undefined;

const acquireChannel = channels?.tracingChannel("fencelock:acquire");
const measurementChannel = channels?.channel("fencelock:measurements");
/** @internal */
export const lossChannel = channels?.channel("fencelock:loss");

let tracer: Tracer | undefined;
/** Ends the subscription that feeds the channel `fencelock:measurements`. */
let unsubscribe: (() => void) | undefined;

/** @internal */
export function setTracer(chosen: Tracer | undefined): void {
    tracer = chosen;
}

/** Whether an acquire has to go through `observe`. @internal */
export function isObserved(): boolean {
    return (
        tracer !== undefined || acquireChannel?.hasSubscribers === true || measurementChannel?.hasSubscribers === true
    );
}

/**
 * Starts measuring for the channel `fencelock:measurements`. A channel does not announce new or removed subscribers, so acquires call
 * this, and measuring stops at the first flush that finds no subscriber.
 */
function startPublishingMeasurements(): void {
    if (measurementChannel?.hasSubscribers) {
        unsubscribe ??= subscribe((series) => {
            if (measurementChannel.hasSubscribers) {
                measurementChannel.publish(series);
            } else {
                unsubscribe?.();
                unsubscribe = undefined;
            }
        });
    }
}

/**
 * Runs an acquire, and reports it to the tracer and the tracing channel.
 *
 * Each promise between the acquire and its caller must have exactly one continuation. Otherwise V8 can't build the async stack,
 * which the deadlock check and the stacks of errors need.
 *
 * @internal
 */
export function observe<T extends Lease | null>(
    message: AcquireMessage,
    options: AcquireOptions,
    acquire: () => Promise<T>,
): Promise<T> {
    startPublishingMeasurements();
    const run = async () => {
        const onEnd = tracer?.(message);
        let lease: T | null = null;
        try {
            lease = await acquire();
            message.outcome = lease === null ? "busy" : "acquired";
            return lease;
        } catch (error) {
            message.outcome = outcomeOf(error, options);
            throw error;
        } finally {
            onEnd?.(lease);
        }
    };
    return acquireChannel?.hasSubscribers ? acquireChannel.tracePromise(run, message) : run();
}

/** Returns the outcome of a failed acquire, by the name that the measurements use. */
function outcomeOf(error: unknown, { timeout, signal }: AcquireOptions): string {
    // A signal's reason may be an error of fencelock, such as the loss of another lease.
    if (!(error instanceof FencelockError) || (signal?.aborted && error === reasonOf(signal))) {
        return "cancelled";
    }
    return error.kind === "acquire_timeout" && timeout === 0 ? "busy" : error.kind;
}
