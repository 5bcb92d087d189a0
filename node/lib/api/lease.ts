/** A lease: a lock that is held. */

import { native } from "#binary";
import { deferringController } from "../base/abort.js";
import { FencelockError, LockLostError, type LossReason, toError, unwrap } from "../base/error.js";
import { quoted } from "../base/text.js";
import { flushIfEnding } from "../engine/last-releases.js";
import { outcome, port, unwatch, watch } from "../engine/port.js";
import { type LossMessage, lossChannel } from "./diagnostics.js";
import { collected, type Remains, reportLossOfForgotten } from "./forgotten.js";
import type { Lock } from "./lock.js";
import { checkDetach, type DetachOptions } from "./options.js";
import { redlockLeftovers } from "./redlock-leftovers.js";

/** How many ms the end of a scope waits for the server to confirm the release. @internal */
export const RELEASE_TIMEOUT_MS = 1000;

/** How many numbers `takeOthers` returns for each lease: its number in the engine, its fencing token, and the ms that it waited. */
const NUMBERS_PER_LEASE = 3;

/**
 * A held lock, from its grant until it is released or lost. {@link Lock.acquire} returns it.
 *
 * A lease is renewed in the background, even while JavaScript blocks the event loop. While {@link isHeld} is true and the store's
 * assumptions hold, no other client holds the lock. But a process can be frozen between that check and its write. Where correctness
 * matters, pass {@link fence} to the protected resource, and have it reject smaller tokens.
 *
 * A lease can be lost, for example in a long outage of the server. Long work should pass on {@link signal}, or call {@link check}
 * between its steps.
 *
 * End a lease with {@link release}, or declare it with `await using`. A lease that is garbage-collected while held is *not* released:
 * a warning names the lock, and the lease is renewed until its client closes. But the lease of a waiting `acquire` is left to expire
 * once its own client waits for that lock. Its {@link signal} then aborts.
 *
 * @example
 * ```ts
 * import { setTimeout as sleep } from "node:timers/promises";
 * import { connect } from "fencelock";
 *
 * // The protected resource rejects the writes of earlier holders.
 * let highestFence = 0;
 * function write(order: string, fence: number): void {
 *     if (fence < highestFence) throw new Error("stale holder");
 *     highestFence = fence;
 *     console.log(order); // prints: order 1
 * }
 *
 * await using client = await connect();
 * await using lease = await client.lock("orders").acquire({ timeout: 5000 });
 *
 * await sleep(10, undefined, { signal: lease.signal }); // work that stops if the lease is lost
 * lease.check();
 * write("order 1", lease.fence);
 * ```
 */
export class Lease implements AsyncDisposable {
    /** The lock's name. */
    readonly name: string;
    /** The fencing token: larger than that of every earlier lease of this lock, a whole number below 2^53. */
    readonly fence: number;
    /** How many ms the acquire spent in the queue; 0 if its first attempt got the lock. */
    readonly waited: number;

    /** The lock that this lease holds. It keeps the client from being garbage-collected, so the exit of the process still closes it. */
    readonly lock: Lock;

    /** The lease's number in the engine, which may be reused after the release. */
    readonly #number: number;
    readonly #remains: Remains;
    #isReleased = false;
    /** Whether a release has begun. Unlike `#isReleased`, this is also true if it has failed. */
    #isEnding = false;
    /** Whether `giveUp` has ended the lease. The engine does not know about that loss. */
    #isGivenUp = false;
    /** Whether `check()` or a fenced write has thrown the loss. */
    #hasThrownLoss = false;
    /** Whether a loss still has to be published on the channel `fencelock:loss`. */
    #mustPublishLoss = false;
    #controller: AbortController | undefined;
    #loss: FencelockError | undefined;
    #onLost: ((loss: FencelockError) => void) | undefined;

    private constructor(number: number, fence: number, waited: number, lock: Lock) {
        this.#number = number;
        this.lock = lock;
        this.name = lock.name;
        this.fence = fence;
        this.waited = waited;
        this.#remains = {
            number,
            lock,
            controller: undefined,
            kept: undefined,
            usage: lock.client.usage,
        };
        collected.register(this, this.#remains, this);
        lock.client.usage?.begin();
        if (lossChannel?.hasSubscribers) {
            this.#mustPublishLoss = true;
            this.#watchForLoss();
        }
    }

    /** Wraps a lease that the engine has granted. @internal */
    static granted(number: number, fence: number, waited: number, lock: Lock): Lease {
        return new Lease(number, fence, waited, lock);
    }

    /** Whether the lock is held at this moment. The check needs no round trip, and is correct even after a blocked event loop. */
    isHeld(): boolean {
        return !this.#isReleased && port.isHeld(this.#number);
    }

    /** Returns how many ms the lease lasts without another renewal; 0 if it is not held. */
    remaining(): number {
        return this.#isReleased ? 0 : port.remaining(this.#number);
    }

    /** How many replicas had the lock when it was granted; 0 without `minReplicas`, and after a release. */
    get replicas(): number {
        return this.#isReleased ? 0 : port.replicas(this.#number);
    }

    /** This holder's slot in a lock with `slots`, counted from 0. No other holder has the same slot. It is 0 after a release. */
    get slot(): number {
        return this.#isReleased ? 0 : port.slot(this.#number);
    }

    /** Returns this lease and those that were acquired with it. `locks` has the lock of each. @internal */
    withOthers(locks: readonly Lock[]): Lease[] {
        const numbers = port.takeOthers(this.#number);
        const leases: Lease[] = [this];
        for (let at = 0; at < numbers.length; at += NUMBERS_PER_LEASE) {
            const lock = locks[leases.length] as Lock;
            leases.push(new Lease(numbers[at] as number, numbers[at + 1] as number, numbers[at + 2] as number, lock));
        }
        return leases;
    }

    /** The lease's number in the engine. @internal */
    get number(): number {
        return this.#number;
    }

    /** The secret that identifies the lease to the server; empty after a release. @internal */
    get ownerToken(): string {
        return this.#isReleased ? "" : port.ownerToken(this.#number);
    }

    /** Ends the lease without a release. The lock stays taken until it expires, also after the process has ended. @internal */
    abandon(): void {
        if (!this.#isReleased) {
            this.markReleased();
            port.discard(this.#number);
        }
    }

    /** Like `abandon`, but also reports this loss, as the holder may still be working. @internal */
    giveUp(loss: LockLostError): void {
        this.abandon();
        this.#loss = loss;
        this.#isGivenUp = true;
        this.#reportLoss();
    }

    /** For the lease of a `once`: whether the job was already done. @internal */
    get isDone(): boolean {
        return port.isDone(this.#number);
    }

    /** Records that the job of this lease is done. @internal */
    async markDone(): Promise<void> {
        await outcome(port.beginMarkDone(this.#number));
    }

    /** Checks the lease for a fenced call, and returns the lock's name with the client's prefix. @internal */
    fencedName(hasMark: boolean): string {
        const name = this.#isReleased ? native.Port.released(this.name) : port.fencedName(this.#number, hasMark);
        if (typeof name !== "string") {
            // A loss is thrown by `check`, so that the end of the scope does not throw it again.
            this.check();
        }
        return unwrap(name);
    }

    /** Has the server confirm the lease soon, because Redis has refused its fencing token. @internal */
    confirm(): void {
        if (!this.#isReleased) {
            port.confirm(this.#number);
        }
    }

    /** Returns the reason of the loss; `null` if the lease is not lost. */
    lostReason(): LossReason | null {
        if (this.#isGivenUp) {
            return "expired";
        }
        return this.#isReleased ? null : ((port.lostReason(this.#number) ?? null) as LossReason | null);
    }

    /**
     * Throws if the lease is not held any more. Call it between the steps of long work.
     *
     * @throws {LockLostError} The lease was lost. `reason` says why.
     * @throws {NotHeldError} The lease was released.
     */
    check(): void {
        const failure = this.#errorIfNotHeld();
        if (failure) {
            throw this.noteThrown(failure);
        }
    }

    /** Returns an error that a call on this lease throws. If it is a loss, the end of the scope does not throw another. @internal */
    noteThrown<E>(error: E): E {
        this.#hasThrownLoss ||= error instanceof LockLostError;
        return error;
    }

    /** @internal */
    get hasThrownLoss(): boolean {
        return this.#hasThrownLoss;
    }

    /**
     * A signal that aborts when the lease is lost, with a {@link LockLostError} as its reason. Pass it to the work under the lock,
     * such as `fetch(url, { signal: lease.signal })`. A release does not abort it.
     */
    get signal(): AbortSignal {
        if (this.#controller === undefined) {
            this.#controller = deferringController();
            this.#watchForLoss();
        }
        // A blocked event loop may not have delivered the loss yet.
        this.#reportLoss();
        return this.#controller.signal;
    }

    /** The error of the loss that `onLost` and the signal have reported. @internal */
    get loss(): FencelockError | undefined {
        return this.#loss;
    }

    /** Calls a function if the lease is lost before its release. This is much cheaper than a signal. @internal */
    onLost(callback: (loss: FencelockError) => void): void {
        this.#onLost = callback;
        this.#watchForLoss();
    }

    #watchForLoss(): void {
        if (this.#isReleased) {
            return;
        }
        // If the program drops a renewed lease, the watch must not keep it from being garbage-collected.
        const weakLease = new WeakRef(this);
        const remains = this.#remains;
        if (!this.#isEnding) {
            remains.controller = this.#controller;
            remains.kept = this.lock.isRenewed ? undefined : this;
        }
        watch(this.#number, (reason) => {
            const lease = weakLease.deref();
            if (lease === undefined) {
                reportLossOfForgotten(remains, reason);
            } else {
                lease.#reportLoss();
            }
        });
    }

    #reportLoss(): void {
        if (this.#loss === undefined && this.lostReason() !== null) {
            this.#loss = this.#errorIfNotHeld() ?? undefined;
        }
        if (this.#loss !== undefined) {
            this.#stopKeeping();
            this.#onLost?.(this.#loss);
            this.#controller?.abort(this.#loss);
            this.#publishLoss(this.#loss);
        }
    }

    #stopKeeping(): void {
        this.#remains.controller = undefined;
        this.#remains.kept = undefined;
    }

    /** Notes that a release has begun. The engine's watch then reports no loss, so nothing may keep the lease for one. @internal */
    markEnding(): void {
        this.#isEnding = true;
        this.#stopKeeping();
    }

    #publishLoss(error: unknown): void {
        if (this.#mustPublishLoss && error instanceof LockLostError) {
            this.#mustPublishLoss = false;
            lossChannel?.publish({ lease: this, error } satisfies LossMessage);
        }
    }

    /** Returns the error for a lease that is not held; `null` if it is held. */
    #errorIfNotHeld(): FencelockError | null {
        if (this.#isGivenUp) {
            return this.#loss ?? null;
        }
        const failure = this.#isReleased ? native.Port.released(this.name) : port.check(this.#number);
        return failure ? toError(failure) : null;
    }

    /**
     * Renews the lease now, for its full TTL. Background renewal continues as before.
     *
     * @throws {LockLostError} The server refused the renewal, or the lease had ended.
     * @throws {NotHeldError} The lease was released.
     * @throws {UnavailableError} The server could not be reached. The lease is still held until its deadline.
     */
    async renew(): Promise<void> {
        this.check();
        await outcome(port.beginRenew(this.#number));
    }

    /**
     * Ends the lease in this process, and returns a text by which another one takes it over: `client.adopt(text)`. The lock stays
     * taken in between. From the call on, the lease counts as released: the end of its scope does nothing, and its signal never aborts.
     *
     * @param options How long the lock stays taken without an adopter (ms; default the TTL).
     * @returns A text of letters, digits and `-_.`. It is a secret, like a password for this one lease.
     * @throws {LockLostError} The lease was lost.
     * @throws {NotHeldError} The lease was released or detached.
     * @throws {InvalidArgumentError} An option can't be used. The lease is still held.
     * @throws {UnsupportedError} The lock is on ZooKeeper, has `shared`, `slots` or `linger`, or is that of a `once`. The lease is still
     *   held.
     * @throws {UnavailableError} The server can't be reached. The lock is released in the background.
     */
    async detach(options: DetachOptions = {}): Promise<string> {
        checkDetach(options);
        this.check();
        const number = unwrap(port.beginDetach(this.#number, options.keep));
        this.markReleased();
        return await outcome<string>(number);
    }

    /**
     * Releases the lock. The first waiter gets it at once.
     *
     * @throws {LockLostError} The lease was already lost, so the work under it may not have been exclusive.
     * @throws {NotHeldError} The lease was already released.
     * @throws {UnavailableError} The server did not confirm the release. It is retried in the background until the lease ends.
     */
    release(): Promise<void> {
        return this.#release();
    }

    #release(limit?: number): Promise<void> {
        if (this.#isReleased) {
            return Promise.reject(this.#errorIfNotHeld());
        }
        if (this.lock.lingers && port.handOn(this.#number)) {
            this.markReleased();
            return Promise.resolve();
        }
        const lost = this.lostReason() === null ? null : this.#errorIfNotHeld();
        this.markEnding();
        const released = outcome<void>(port.beginRelease(this.#number, limit), () => this.markReleased());
        flushIfEnding();
        if (this.#remains.usage !== undefined) {
            released.catch(() => this.endUse());
        }
        if (lost === null) {
            return this.#mustPublishLoss ? this.#publishLossOfRelease(released) : released;
        }
        // The server may still have the lease, so the release continues. The caller gets the loss without waiting for that.
        released.catch(() => undefined);
        this.#publishLoss(lost);
        return Promise.reject(lost);
    }

    /** Publishes a loss that only the response to the release reveals. The engine's watch does not report such a loss. */
    async #publishLossOfRelease(released: Promise<void>): Promise<void> {
        try {
            await released;
        } catch (error) {
            this.#publishLoss(error);
            throw error;
        }
    }

    /**
     * Publishes this lease's loss, which the release of its set has found. The reason is passed in, as the lease's own state
     * may only say that it was released.
     *
     * @internal
     */
    publishLossInSet(reason: LossReason): void {
        if (this.#mustPublishLoss) {
            const known = this.#errorIfNotHeld();
            const message = `lock ${quoted(this.name)}: the lease was lost before its release (${reason})`;
            this.#publishLoss(
                known instanceof LockLostError ? known : new LockLostError(message, { lock: this.name, reason }),
            );
        }
    }

    /**
     * Stops counting this lease as a use of its client, which may then be disconnected. A failed release also calls this.
     *
     * @internal
     */
    endUse(): void {
        this.#remains.usage?.end();
        this.#remains.usage = undefined;
    }

    /** Marks the lease as released. The engine may then reuse the lease's number. @internal */
    markReleased(): void {
        this.endUse();
        this.#isReleased = true;
        collected.unregister(this);
        unwatch(this.#number);
    }

    /**
     * Releases the lease at the end of an `await using` scope, unless it is already released. The release waits up to 1 s for the
     * server's response, unless `confirmRelease` is off. Without a response, it logs a warning.
     *
     * @throws {LockLostError} The lease was lost, and neither {@link check} nor a fenced write has thrown that loss. Throwing it twice
     *   would give the caller a `SuppressedError`.
     */
    async [Symbol.asyncDispose](): Promise<void> {
        const loss = await this.end();
        if (loss !== undefined && !this.#hasThrownLoss) {
            throw loss;
        }
    }

    /** Releases the lease at the end of a scope, and returns the error of a loss. Returns no promise if there is no wait. @internal */
    end(): Promise<LockLostError | undefined> | undefined {
        if (this.lock.mayLeaveAtOnce && !this.#isReleased && port.leave(this.#number)) {
            this.markReleased();
            return undefined;
        }
        return this.#releaseInScope();
    }

    async #releaseInScope(): Promise<LockLostError | undefined> {
        try {
            await this.#release(RELEASE_TIMEOUT_MS);
        } catch (error) {
            if (error instanceof LockLostError) {
                return error;
            }
            if (!(error instanceof FencelockError)) {
                throw error;
            }
            // The body has released the lease, or the server did not confirm the release, which the engine logs.
        }
        return undefined;
    }

    /** Formats the lease for `console.log`: its name, fencing token and state. */
    [Symbol.for("nodejs.util.inspect.custom")](): string {
        const state = this.isHeld() ? "held" : (this.lostReason() ?? "released");
        return `Lease { ${quoted(this.name)}, fence: ${this.fence}, ${state} }`;
    }
}

Object.defineProperties(
    Lease.prototype,
    redlockLeftovers((lease: Lease) => lease),
);
