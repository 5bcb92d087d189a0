/** A lease: a lock that is held. */

import { native } from "#binary";
import { type LossMessage, losses } from "./diagnostics.js";
import { FencelockError, LockLostError, type LossReason, NotHeldError, toError } from "./error.js";
import type { Lock } from "./lock.js";
import { warn } from "./log.js";
import { outcome, port, unwatch, watch } from "./port.js";
import { quoted } from "./text.js";

/** How many ms the end of a scope waits for the server. */
const RELEASE_LIMIT = 1000;

/** The leases of signals. A signal keeps its lease from being collected, as the program relies on it. */
const leases = new WeakMap<AbortSignal, Lease>();

/** Discards leases that were collected before their release. */
const collected = new FinalizationRegistry((number: number) => {
    unwatch(number);
    port.discard(number);
});

/**
 * A lock that is held, from its grant until it is released or lost.
 *
 * A lease is renewed in the background, also while JavaScript blocks the event loop. While `isHeld()` is true and the backend's
 * assumptions hold, no other client holds the lock. A process can be paused between that check and its write. Where correctness
 * matters, pass `fence` to the resource, and have it reject smaller tokens.
 *
 * A lease that is garbage-collected while held is *not* released. Its renewal stops, a warning names the lock, and the lease
 * expires at its deadline.
 */
export class Lease implements AsyncDisposable {
    /** The lock's name. */
    readonly name: string;
    /** The fencing token: larger than that of every earlier lease of this lock, a whole number below 2^53. */
    readonly fence: number;
    /** How many ms the acquire spent in the queue; 0 if its first attempt got the lock. */
    readonly waited: number;

    /** The lock. It keeps the client from being collected, so that the process's exit closes the client. */
    readonly lock: Lock;

    /** The engine's number of the lease. After the release, the number is free. */
    readonly #number: number;
    #released = false;
    /** Whether `giveUp` has ended the lease. The engine does not know that loss. */
    #isGivenUp = false;
    /** Whether `check()` has thrown the loss. */
    #toldOfLoss = false;
    /** Whether the channel `fencelock:loss` still has to hear of a loss. */
    #isOnChannel = false;
    #controller: AbortController | undefined;
    #loss: FencelockError | undefined;
    #tell: ((loss: FencelockError) => void) | undefined;

    private constructor(number: number, fence: number, waited: number, lock: Lock) {
        this.#number = number;
        this.lock = lock;
        this.name = lock.name;
        this.fence = fence;
        this.waited = waited;
        collected.register(this, number, this);
        if (losses?.hasSubscribers) {
            this.#isOnChannel = true;
            this.#watch();
        }
    }

    /** Makes a lease of the engine's grant. @internal */
    static granted(number: number, fence: number, waited: number, lock: Lock): Lease {
        return new Lease(number, fence, waited, lock);
    }

    /** Whether the lock is held at this moment. It needs no round trip, and is right even after a blocked event loop. */
    isHeld(): boolean {
        return !this.#released && port.isHeld(this.#number);
    }

    /** How many ms the lease lasts without renewal; 0 if it is not held. */
    remaining(): number {
        return this.#released ? 0 : port.remaining(this.#number);
    }

    /** How many replicas had the lock when it was granted; 0 without `minReplicas`, and after a release. */
    get replicas(): number {
        return this.#released ? 0 : port.replicas(this.#number);
    }

    /** This holder's slot, from 0 on. No other holder has the same slot. It is 0 after a release. */
    get slot(): number {
        return this.#released ? 0 : port.slot(this.#number);
    }

    /** Returns the lease of the next lock that was acquired together with this one. @internal */
    takeOther(lock: Lock): Lease {
        const [number, fence, waited] = port.takeOther(this.#number) as [number, number, number];
        return new Lease(number, fence, waited, lock);
    }

    /** The secret that the server knows the lease by; empty after a release. @internal */
    get ownerToken(): string {
        return this.#released ? "" : port.ownerToken(this.#number);
    }

    /** Ends the lease without a release. The lock stays taken until it expires, also after the process has ended. @internal */
    abandon(): void {
        if (!this.#released) {
            this.#over();
            port.discard(this.#number);
        }
    }

    /** As `abandon`, for a holder that may still be working: it is notified as of any loss. @internal */
    giveUp(loss: LockLostError): void {
        this.abandon();
        this.#loss = loss;
        this.#isGivenUp = true;
        this.#lost();
    }

    /** Whether the job of this lease was done before. @internal */
    get isDone(): boolean {
        return port.isDone(this.#number);
    }

    /** Records that the job of this lease is done. @internal */
    async markDone(): Promise<void> {
        await outcome(port.beginMarkDone(this.#number));
    }

    /** Returns the reason of the loss; `null` if the lease is not lost. */
    lostReason(): LossReason | null {
        if (this.#isGivenUp) {
            return "expired";
        }
        return this.#released ? null : ((port.lostReason(this.#number) ?? null) as LossReason | null);
    }

    /**
     * Throws if the lease is not held any more. Call it between the steps of long work.
     *
     * @throws {LockLostError} The lease was lost. `reason` says why.
     * @throws {NotHeldError} The lease was released.
     */
    check(): void {
        const failure = this.#failure();
        if (failure) {
            this.#toldOfLoss = failure instanceof LockLostError;
            throw failure;
        }
    }

    /**
     * A signal that aborts when the lease is lost, with a {@link LockLostError} as its reason. Pass it to the work under the lock,
     * such as `fetch(url, { signal: lease.signal })`. A release does not abort it.
     */
    get signal(): AbortSignal {
        if (this.#controller === undefined) {
            this.#controller = new AbortController();
            leases.set(this.#controller.signal, this);
            this.#watch();
        }
        // The loop may have been blocked since the loss.
        this.#lost();
        return this.#controller.signal;
    }

    /** The error of the loss that `onLost` and the signal have reported. @internal */
    get loss(): FencelockError | undefined {
        return this.#loss;
    }

    /** Calls a function when the lease is lost, until its release. That is much cheaper than a signal. @internal */
    onLost(tell: (loss: FencelockError) => void): void {
        this.#tell = tell;
        this.#watch();
    }

    #watch(): void {
        if (this.#isGivenUp) {
            return;
        }
        // The engine must not keep a lease that the program has dropped.
        const known = new WeakRef(this);
        watch(this.#number, () => {
            const lease = known.deref();
            if (lease !== undefined) {
                lease.#lost();
            }
        });
    }

    #lost(): void {
        if (this.#loss === undefined && this.lostReason() !== null) {
            this.#loss = this.#failure() ?? undefined;
        }
        if (this.#loss !== undefined) {
            this.#tell?.(this.#loss);
            this.#controller?.abort(this.#loss);
            this.#publish(this.#loss);
        }
    }

    #publish(error: unknown): void {
        if (this.#isOnChannel && error instanceof LockLostError) {
            this.#isOnChannel = false;
            losses?.publish({ lease: this, error } satisfies LossMessage);
        }
    }

    /** Returns the error for a lease that is not held; `null` if it is held. */
    #failure(): FencelockError | null {
        if (this.#isGivenUp) {
            return this.#loss ?? null;
        }
        const failure = this.#released ? native.Port.released(this.name) : port.check(this.#number);
        return failure ? toError(failure) : null;
    }

    /**
     * Renews the lease now, for its full TTL. Background renewal goes on as before.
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
     * Releases the lock. The first waiter gets it at once.
     *
     * @throws {LockLostError} The lease was lost before.
     * @throws {NotHeldError} The lease was released before.
     * @throws {UnavailableError} The server did not confirm the release. It is repeated in the background until the lease ends.
     */
    release(): Promise<void> {
        return this.#release();
    }

    #release(limit?: number): Promise<void> {
        if (this.#released) {
            return Promise.reject(this.#failure());
        }
        if (this.lock.lingers && port.handOn(this.#number)) {
            this.#over();
            return Promise.resolve();
        }
        const lost = this.lostReason() === null ? null : this.#failure();
        const released = outcome<void>(port.beginRelease(this.#number, limit), () => this.#over());
        if (lost === null) {
            return this.#isOnChannel ? this.#publishingLoss(released) : released;
        }
        // The server may still have the lease, but the caller must know of the loss at once.
        released.catch(() => undefined);
        this.#publish(lost);
        return Promise.reject(lost);
    }

    /** The engine's watch does not report a loss that only the answer to the release shows. */
    async #publishingLoss(released: Promise<void>): Promise<void> {
        try {
            await released;
        } catch (error) {
            this.#publish(error);
            throw error;
        }
    }

    /** Marks the lease as released. Its number is then free. */
    #over(): void {
        this.#released = true;
        collected.unregister(this);
        unwatch(this.#number);
    }

    /**
     * Releases the lease at the end of an `await using` scope, unless it was released before. The release waits up to 1 s for the
     * server's answer, unless `confirmRelease` is off. Without an answer, it logs a warning.
     *
     * @throws {LockLostError} The lease was lost, and `check()` has not thrown that. The language would make a `SuppressedError` of
     *   two errors.
     */
    async [Symbol.asyncDispose](): Promise<void> {
        const loss = await this.end();
        if (loss !== undefined && !this.#toldOfLoss) {
            throw loss;
        }
    }

    /** Ends the lease's scope, and returns the error of a loss. Only a wait for the server needs a promise. @internal */
    end(): Promise<LockLostError | undefined> | undefined {
        if (this.lock.leavesAtOnce && !this.#released && port.leave(this.#number)) {
            this.#over();
            return undefined;
        }
        return this.#releaseInScope();
    }

    async #releaseInScope(): Promise<LockLostError | undefined> {
        try {
            await this.#release(RELEASE_LIMIT);
        } catch (error) {
            if (error instanceof LockLostError) {
                return error;
            }
            if (!(error instanceof FencelockError)) {
                throw error;
            }
            // The body has released the lease, or the server did not confirm the release.
            if (!(error instanceof NotHeldError)) {
                warn(`a release was not confirmed: ${error.message}`);
            }
        }
        return undefined;
    }

    /** Shows name, fence and state. */
    [Symbol.for("nodejs.util.inspect.custom")](): string {
        const state = this.isHeld() ? "held" : (this.lostReason() ?? "released");
        return `Lease { ${quoted(this.name)}, fence: ${this.fence}, ${state} }`;
    }
}
