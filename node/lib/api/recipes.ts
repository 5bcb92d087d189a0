/** Patterns built on locks: several locks at once, a leader election, and jobs that run on one host. */

import { InvalidArgumentError } from "../base/error.js";
import type { Holder } from "../base/holder.js";
import { type Body, runBodyWithAll } from "../scopes/scope.js";
import { finishWork, generatorError, isGeneratorFunction } from "../scopes/unfinished-work.js";
import type { Lease } from "./lease.js";
import { LeaseSet, type Leases } from "./leases.js";
import { Lock } from "./lock.js";
import {
    type AcquireOptions,
    checkAcquire,
    checkWatch,
    refuseWork,
    type TryAcquireOptions,
    type WatchOptions,
} from "./options.js";

/** How many locks are read from the iterable: more than the engine accepts, even for a drop-in's semaphore with 1,024 permits. */
const MAX_LOCKS_READ = 12_000;

/** Several locks that are acquired together: all or none. `Client.lockAll` creates it. */
export class Locks {
    readonly #locks: readonly Lock[];
    /** The lock that acquires all of them. Its lease carries the leases of the others. */
    readonly #combinedLock: Lock;

    /** @internal */
    constructor(locks: Iterable<Lock | string>, toLock: (name: string) => Lock) {
        const given: Lock[] = [];
        // A string is iterable, too, and would give a lock for each of its characters.
        for (const lock of typeof locks !== "string" && Symbol.iterator in Object(locks) ? locks : []) {
            // The iterable may be endless. The engine refuses too many locks.
            if (given.push(typeof lock === "string" ? toLock(lock) : lock) > MAX_LOCKS_READ) {
                break;
            }
        }
        this.#locks = given;
        const [first, ...others] = this.#locks;
        if (first === undefined || !this.#locks.every((lock) => lock instanceof Lock)) {
            throw new InvalidArgumentError(
                'lockAll() takes a list of locks or names, at least one: client.lockAll(["a", client.lock("b", { ttl })])',
            );
        }
        this.#combinedLock = first.withOthers(others);
    }

    /**
     * Acquires all locks, and waits in the queue of each that is taken.
     *
     * @param options The timeout for all locks together (ms; default no limit), and a signal that cancels the wait.
     * @returns The leases, in the order of the locks. Release them together, or declare them with `await using`.
     * @throws The errors of {@link Lock.acquire}. The error names the lock that was taken, and no lock is held.
     */
    acquire(options?: AcquireOptions): Promise<Leases>;
    async acquire(options: AcquireOptions = {}, work?: unknown): Promise<Leases> {
        refuseWork(work ?? options, "acquire()");
        checkAcquire(options);
        return this.#collectLeases(await this.#combinedLock.acquire(options));
    }

    /**
     * Acquires all locks if they are free at this moment.
     *
     * @returns The leases, or `null` if another client holds one of the locks or waits for it.
     * @throws The errors of {@link Lock.tryAcquire}.
     */
    tryAcquire(options?: TryAcquireOptions): Promise<Leases | null>;
    async tryAcquire(options: TryAcquireOptions = {}, work?: unknown): Promise<Leases | null> {
        refuseWork(work ?? options, "tryAcquire()");
        const first = await this.#combinedLock.tryAcquire(options);
        return first && this.#collectLeases(first);
    }

    #collectLeases(first: Lease): Leases {
        return new LeaseSet(first.withOthers(this.#locks)).toLeases();
    }

    /**
     * Acquires all locks, runs a function with their leases, and releases them together.
     *
     * At the first loss, `leases.signal` aborts. The function keeps the other locks until it ends, and the call then rejects with a
     * `LockLostError`, as {@link Lock.using} does.
     *
     * @example
     * ```ts
     * import { connect } from "fencelock";
     *
     * await using client = await connect();
     * const accounts = client.lockAll(["account-1", "account-2"]);
     * await accounts.using(async (leases) => {
     *     console.log(leases.map(({ name }) => name).join(" ")); // prints: account-1 account-2
     * });
     * ```
     *
     * @param options The options of {@link acquire}.
     * @param body The function to run under the locks.
     * @returns The function's result.
     * @throws The errors of {@link Lock.using}.
     */
    using<T>(options: AcquireOptions, body: (leases: Leases) => T | PromiseLike<T>): Promise<T>;
    /** Acquires all locks without a timeout, runs a function with their leases, and releases them. */
    using<T>(body: (leases: Leases) => T | PromiseLike<T>): Promise<T>;
    async using<T>(
        ...given: [AcquireOptions, (leases: Leases) => T | PromiseLike<T>] | [(leases: Leases) => T | PromiseLike<T>]
    ): Promise<T> {
        const [options, body] = given.length === 1 ? [{}, given[0]] : given;
        if (typeof body !== "function") {
            throw new InvalidArgumentError("using() has no function to run; give it last: using(async ([a, b]) => …)");
        }
        if (isGeneratorFunction(body)) {
            throw generatorError(this.#combinedLock.name);
        }
        const leases = await this.acquire(options);
        // A test may have replaced `acquire` by a function that returns a plain array.
        const set = LeaseSet.of(leases) ?? new LeaseSet([...leases]);
        return await runBodyWithAll(set, () => body(leases));
    }
}

/** A leader election: the holder of its lock leads. `Client.election` creates it. */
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

    /**
     * Follows the leader, without being a candidate. The first item is the present leader, and each further one a change; `null` means
     * that nobody leads.
     *
     * The client asks the server every 250 ms while the loop waits, so it can miss a shorter term. An outage does not end the watch.
     * A waiting loop keeps the process alive: leave it with `break`, or end it from outside with a signal.
     *
     * @example
     * ```ts
     * import { connect } from "fencelock";
     *
     * await using client = await connect();
     * await using _lead = await client.election("router", { label: "10.0.0.7:8080" }).campaign();
     *
     * for await (const leader of client.election("router").watch()) {
     *     console.log(leader?.label); // prints: 10.0.0.7:8080
     *     break;
     * }
     * ```
     *
     * @throws {ClosedError} The client was closed.
     * @throws {DeniedError} The server refused the password or a command.
     * @throws {BackendError} The server answered with an error.
     * @throws {InvalidArgumentError} An option can't be used.
     * @throws The signal's reason, if it aborts.
     */
    watch(options: WatchOptions = {}): AsyncGenerator<Holder | null, void, undefined> {
        checkWatch(options);
        return this.#follow(options.signal);
    }

    async *#follow(signal: AbortSignal | undefined): AsyncGenerator<Holder | null, void, undefined> {
        for (let known: string | undefined; ;) {
            const leader = await this.#lock.client.awaitChange(this.#lock.name, known, signal);
            known = leader?.id ?? "";
            yield leader;
        }
    }
}

/** Refuses a job that a call would not run, as it would count as done. @internal */
export function checkJob(job: unknown, method: string, others: string): void {
    const advice = `give it last: ${method}(${others}, async () => …)`;
    if (typeof job !== "function") {
        throw new InvalidArgumentError(`${method}() has no function to run; ${advice}`);
    }
    if (isGeneratorFunction(job)) {
        throw new InvalidArgumentError(`${method}() can't run a generator; make it an async function, and ${advice}`);
    }
}

/** Runs a job, unless it is already done. Returns whether the job ran here. @internal */
export async function runOnce(lock: Lock, waiting: AcquireOptions, job: Body<unknown>): Promise<boolean> {
    const lease = await lock.acquire(waiting);
    if (lease.isDone) {
        await lease.end();
        return false;
    }
    return await runJob(lock, lease, job);
}

/** Runs a periodic job if it is due, and nobody else is running it. Returns whether the job ran here. @internal */
export async function runIfDue(lock: Lock, job: Body<unknown>, signal?: AbortSignal): Promise<boolean> {
    const lease = await lock.tryAcquireForJob(signal);
    return lease !== null && (await runJob(lock, lease, job));
}

function runJob(lock: Lock, lease: Lease, job: Body<unknown>): Promise<boolean> {
    return lock.run(lease, async () => {
        await finishWork(await job(lease), lock.name);
        await lease.markDone();
        return true;
    });
}
