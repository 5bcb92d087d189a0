/** Uses of locks: several at once, an election, and a job that runs once. */

import type { Holder } from "./client.js";
import { InvalidArgumentError } from "./error.js";
import type { Lease } from "./lease.js";
import { Lock } from "./lock.js";
import { type AcquireOptions, checkAcquire, type TryAcquireOptions } from "./options.js";
import type { Body } from "./scope.js";

/** Several locks that are held together: all or none. `Client.lockAll` makes it. */
export class Locks {
    readonly #locks: readonly Lock[];
    /** The lock that acquires all of them. Its lease has those of the others. */
    readonly #first: Lock;

    /** @internal */
    constructor(locks: Iterable<Lock>) {
        const given: Lock[] = [];
        for (const lock of Symbol.iterator in Object(locks) ? locks : []) {
            // The iterable may be endless. The engine refuses more than 100 locks.
            if (given.push(lock) > 100) {
                break;
            }
        }
        this.#locks = given;
        const [first, ...others] = this.#locks;
        if (first === undefined || !this.#locks.every((lock) => lock instanceof Lock)) {
            throw new InvalidArgumentError(
                'lockAll() takes a list of locks, at least one: client.lockAll([client.lock("a"), client.lock("b")])',
            );
        }
        this.#first = first.withOthers(others);
    }

    /**
     * Acquires all locks, and waits in the queue of each that is taken.
     *
     * @param options The longest wait for all locks together (ms; default no limit), and a signal that ends the wait.
     * @returns The leases, in the order of the locks. Release each.
     * @throws The errors of {@link Lock.acquire}. The error names the lock that was taken, and no lock is held.
     */
    async acquire(options: AcquireOptions = {}): Promise<Lease[]> {
        checkAcquire(options);
        return this.#withOthers(await this.#first.acquire(options));
    }

    /**
     * Acquires all locks if they are free at this moment.
     *
     * @returns The leases, or `null` if another client holds one of the locks or waits for it.
     * @throws The errors of {@link Lock.tryAcquire}.
     */
    async tryAcquire(options: TryAcquireOptions = {}): Promise<Lease[] | null> {
        const first = await this.#first.tryAcquire(options);
        return first && this.#withOthers(first);
    }

    #withOthers(first: Lease): Lease[] {
        return [first, ...this.#locks.slice(1).map((lock) => first.takeOther(lock))];
    }

    /**
     * Acquires all locks, runs a function with their leases, and releases them.
     *
     * ```ts
     * await client.lockAll([from, to]).using(async ([x, y]) => move(x.fence, y.fence));
     * ```
     *
     * If a lease is lost, the call rejects with a `LockLostError` at once, as {@link Lock.using} does.
     *
     * @param options The options of {@link acquire}.
     * @param body The function to run under the locks.
     * @returns The function's result.
     * @throws The errors of {@link Lock.using}.
     */
    using<T>(options: AcquireOptions, body: (leases: Lease[]) => T | PromiseLike<T>): Promise<T>;
    /** Does the same, and waits without limit. */
    using<T>(body: (leases: Lease[]) => T | PromiseLike<T>): Promise<T>;
    async using<T>(
        ...given: [AcquireOptions, (leases: Lease[]) => T | PromiseLike<T>] | [(leases: Lease[]) => T | PromiseLike<T>]
    ): Promise<T> {
        const [options, body] = given.length === 1 ? [{}, given[0]] : given;
        if (typeof body !== "function") {
            throw new InvalidArgumentError("using() has no function to run; give it last: using(async ([a, b]) => …)");
        }
        const leases = await this.acquire(options);
        const run = ([lease, ...others]: Lease[]): T | PromiseLike<T> =>
            lease === undefined ? body(leases) : lease.lock.run(lease, () => run(others));
        return run(leases);
    }
}

/** An election. The holder of its lock leads. `Client.election` makes it. */
export class Election {
    readonly #lock: Lock;

    /** @internal */
    constructor(lock: Lock) {
        this.#lock = lock;
    }

    /**
     * Waits until this candidate leads. It leads for as long as it holds the lease. `lease.signal` aborts when the lead is lost,
     * before another candidate leads.
     *
     * @throws The errors of {@link Lock.acquire}.
     */
    campaign(options?: AcquireOptions): Promise<Lease> {
        return this.#lock.acquire(options);
    }

    /**
     * Returns the current leader; `null` if there is none.
     *
     * @throws The errors of `Client.inspect`.
     */
    async leader(): Promise<Holder | null> {
        const { holders } = await this.#lock.client.inspect(this.#lock.name);
        return holders[0] ?? null;
    }
}

/** Runs a job, unless it was done. Returns whether the job ran here. @internal */
export function runOnce(lock: Lock, waiting: AcquireOptions, job: Body<unknown>): Promise<boolean> {
    return lock.using(waiting, async (lease) => {
        if (lease.isDone) {
            return false;
        }
        await job(lease);
        await lease.markDone();
        return true;
    });
}
