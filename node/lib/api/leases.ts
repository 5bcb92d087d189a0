/** `Leases`: several locks that are held together. */

import { native } from "#binary";
import { deferringController } from "../base/abort.js";
import { FencelockError, LockLostError, type LossReason, toError } from "../base/error.js";
import { flushIfEnding } from "../engine/last-releases.js";
import { outcome, port, unwatch, watchSet } from "../engine/port.js";
import type { Failure, ScriptCallParts } from "../native.js";
import { type Lease, RELEASE_TIMEOUT_MS } from "./lease.js";
import { redlockLeftovers } from "./redlock-leftovers.js";

/**
 * The leases of several locks, in the order of the locks. `Client.lockAll` acquires them.
 *
 * It is an ordinary array that also has the calls of one {@link Lease}, which act on all of them. Changing the array does not
 * change the set. Each lease has its own fencing token and signal, and can be released or lost alone.
 *
 * @example
 * ```ts
 * import { connect } from "fencelock";
 *
 * await using client = await connect();
 * await using leases = await client.lockAll(["apple", "pear"]).acquire({ timeout: 5000 });
 *
 * leases.check();
 * console.log(leases.map(({ name }) => name).join(" ")); // prints: apple pear
 * ```
 */
export interface Leases extends Array<Lease>, AsyncDisposable {
    /** Whether no lease was lost, and at least one is not released. The check needs no round trip. */
    isHeld(): boolean;

    /** Returns how many ms all leases last without another renewal; 0 if the set is not held. */
    remaining(): number;

    /** Returns the reason of the first loss; `null` if no lease was lost. */
    lostReason(): LossReason | null;

    /**
     * Throws unless the set is held. Call it between the steps of long work: its cost does not depend on the number of leases.
     *
     * @throws {LockLostError} A lease was lost. The error is that of the first loss, even if that lease was released since.
     * @throws {NotHeldError} All leases were released.
     */
    check(): void;

    /**
     * A signal that aborts at the first loss, with a {@link LockLostError} as its reason. The other leases stay held until their
     * release. A release does not abort it.
     */
    readonly signal: AbortSignal;

    /**
     * Releases the leases that are left, together. One failed release stops no other.
     *
     * @throws {LockLostError} A lease was lost, so the work under it may not have been exclusive.
     * @throws {NotHeldError} All leases were already released.
     * @throws {UnavailableError} The server did not confirm a release. It is retried in the background until the lease ends.
     */
    release(): Promise<void>;

    /**
     * Releases the leases that are left at the end of an `await using` scope. It waits for the server as a single lease does.
     *
     * @throws {LockLostError} A lease was lost. The error is left out if a `check` or a fenced write has already thrown the
     *   first loss.
     */
    [Symbol.asyncDispose](): Promise<void>;
}

/** Keeps a set from being garbage-collected while its signal is reachable, as the program still relies on the leases. */
const setsBySignal = new WeakMap<AbortSignal, LeaseSet>();
const setsByArray = new WeakMap<object, LeaseSet>();

/**
 * Frees the engine's set when a `LeaseSet` is garbage-collected before its release. The leases stay held, as the program may
 * still use them one by one.
 */
const collected = new FinalizationRegistry((number: number) => {
    unwatch(number);
    port.forgetSet(number);
});

/**
 * Implements {@link Leases} by a set in the engine. Its members mean the same as those of a {@link Lease} with the same name.
 *
 * @internal
 */
export class LeaseSet {
    /** At least one lease. */
    readonly members: readonly Lease[];
    /** The set's number in the engine, which may be reused after the release. */
    readonly #number: number;
    #isReleased = false;
    /** Whether `check()` or a fenced write has thrown a loss. */
    #hasThrownLoss = false;
    #controller: AbortController | undefined;
    #loss: FencelockError | undefined;
    #onLost: ((loss: FencelockError) => void) | undefined;

    constructor(members: readonly Lease[]) {
        this.members = members;
        this.#number = port.formSet(Uint32Array.from(members.map((lease) => lease.number)));
        collected.register(this, this.#number, this);
    }

    /** Returns the set behind a {@link Leases}; `undefined` for any other value. */
    static of(leases: unknown): LeaseSet | undefined {
        return setsByArray.get(leases as object);
    }

    /**
     * Returns the array that the program gets. The set's methods are non-enumerable properties of a plain array: a subclass
     * would differ from an array in comparisons, and libraries that copy arrays would call its constructor.
     */
    toLeases(): Leases {
        const method = (value: () => unknown) => ({ value, configurable: true, writable: true });
        const leases = Object.defineProperties([...this.members], {
            isHeld: method(() => this.isHeld()),
            remaining: method(() => this.remaining()),
            lostReason: method(() => (this.#failure()?.reason ?? null) as LossReason | null),
            check: method(() => this.check()),
            signal: { get: () => this.signal, configurable: true },
            release: method(() => this.release()),
            [Symbol.asyncDispose]: method(() => this.#dispose()),
            ...redlockLeftovers(() => this),
        });
        setsByArray.set(leases, this);
        return leases as Leases;
    }

    /** The name of the first lock, for errors that concern no particular one. */
    get name(): string {
        return (this.members[0] as Lease).name;
    }

    #failure(): Failure | null {
        return this.#isReleased ? native.Port.released(this.name) : port.checkSet(this.#number);
    }

    isHeld(): boolean {
        return !this.#failure();
    }

    remaining(): number {
        return this.#isReleased ? 0 : port.setRemaining(this.#number);
    }

    ownerTokens(): string[] {
        return this.#isReleased ? [] : port.ownerTokens(this.#number);
    }

    check(): void {
        const failure = this.#failure();
        if (failure) {
            throw this.noteThrown(toError(failure));
        }
    }

    noteThrown<E>(error: E): E {
        this.#hasThrownLoss ||= error instanceof LockLostError;
        return error;
    }

    /** Returns a new error for the first loss, whose stack shows the caller. */
    #findLoss(): LockLostError | undefined {
        const failure = this.#failure();
        return failure?.reason === undefined ? undefined : (toError(failure) as LockLostError);
    }

    /**
     * Returns each lost lease with its reason. After a release that has failed, that includes the losses which the release
     * found. After a successful release or `abandon`, the result is empty, as the engine's set is gone.
     */
    losses(): [Lease, LossReason][] {
        const reasons = new Map(this.#isReleased ? [] : port.setLosses(this.#number));
        return this.members.flatMap((lease): [Lease, LossReason][] => {
            const reason = reasons.get(lease.number);
            return reason === undefined ? [] : [[lease, reason as LossReason]];
        });
    }

    get signal(): AbortSignal {
        if (this.#controller === undefined) {
            this.#controller = deferringController();
            setsBySignal.set(this.#controller.signal, this);
            this.#watchForLoss();
            // A program may drop locks that expire by themselves, and keep only a listener. Such a lease is kept while it is
            // watched, and its callback keeps the set.
            for (const lease of this.members.filter(({ lock }) => !lock.isRenewed)) {
                lease.onLost(() => this.#reportLoss());
            }
        }
        // A blocked event loop may not have delivered the loss yet.
        this.#reportLoss();
        return this.#controller.signal;
    }

    get loss(): FencelockError | undefined {
        return this.#loss;
    }

    onLost(callback: (loss: FencelockError) => void): void {
        this.#onLost = callback;
        this.#watchForLoss();
    }

    #watchForLoss(): void {
        if (this.#isReleased) {
            return;
        }
        // If the program drops the set, the watch must not keep it from being garbage-collected.
        const weakSet = new WeakRef(this);
        watchSet(this.#number, () => {
            const set = weakSet.deref();
            if (set !== undefined) {
                set.#reportLoss();
            }
        });
    }

    #reportLoss(): void {
        this.#loss ??= this.#findLoss();
        if (this.#loss !== undefined) {
            this.#onLost?.(this.#loss);
            this.#controller?.abort(this.#loss);
        }
    }

    /** Builds the call of the fenced script for the leases that are left. It throws as `check` does. */
    fencedCall(mark: string | Uint8Array | undefined, commands: (string | Uint8Array)[][]): ScriptCallParts {
        const call = this.#isReleased
            ? native.Port.released(this.name)
            : port.fencedSetCall(this.#number, mark, commands);
        if ("retryable" in call) {
            throw this.noteThrown(toError(call));
        }
        return call;
    }

    /**
     * Returns the error for the fenced script's status, or `null` for a success. It also works if the set was released while
     * the script ran.
     */
    fencedStatus(status: number, failure: string): Failure | null {
        return this.#isReleased
            ? native.fencedStatus(this.name, status, failure)
            : port.fencedSetStatus(this.#number, status, failure);
    }

    abandon(): void {
        if (!this.#isReleased) {
            this.#markReleased();
            port.discardSet(this.#number);
        }
    }

    release(): Promise<void> {
        return this.#release(false);
    }

    async #release(endsScope: boolean): Promise<void> {
        if (this.#isReleased) {
            throw toError(native.Port.released(this.name));
        }
        const number = port.beginReleaseSet(this.#number, endsScope, endsScope ? RELEASE_TIMEOUT_MS : undefined);
        flushIfEnding();
        try {
            await outcome(number, () => this.#markReleased());
        } catch (error) {
            for (const lease of this.members) {
                lease.markEnding();
                lease.endUse();
            }
            for (const [lease, reason] of this.losses()) {
                lease.publishLossInSet(reason);
            }
            throw error;
        }
    }

    /** Notes that the engine has freed the numbers of the set and of its leases. */
    #markReleased(): void {
        this.#isReleased = true;
        collected.unregister(this);
        unwatch(this.#number);
        for (const lease of this.members) {
            lease.markReleased();
        }
    }

    /** Releases the leases at the end of a scope. If a lease was lost, the error of the first loss is returned instead of thrown. */
    async end(): Promise<LockLostError | undefined> {
        try {
            await this.#release(true);
        } catch (error) {
            if (error instanceof LockLostError) {
                return error;
            }
            if (!(error instanceof FencelockError)) {
                throw error;
            }
            // Ignore the other errors: the program has already released the set, or the server did not confirm a release, which
            // the engine logs.
        }
        return undefined;
    }

    async #dispose(): Promise<void> {
        const loss = await this.end();
        const hasThrown = (lease: Lease) => lease.hasThrownLoss && lease.name === loss?.lock;
        if (loss !== undefined && !this.#hasThrownLoss && !this.members.some(hasThrown)) {
            throw loss;
        }
    }
}
