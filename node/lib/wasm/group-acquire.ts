/** Acquires locks of different clients together. The module decides each step. Locks of a single client don't need this file. */

import type { Failure } from "../native.js";
import { type Exports, Field, Kind } from "./exports.js";
import { internalFailure } from "./failures.js";
import type { Lock, StartAcquire } from "./lock.js";
import type { Port } from "./port.js";
import type { ModuleEvent, Runner } from "./runner.js";

/** The steps that `group_step` returns. */
const Step = { DONE: 0, TAKE: 1, RELEASE: 2 } as const;

/** The number of an acquire across clients, in the module that decides its steps. */
interface GroupHandle {
    readonly runner: Runner;
    readonly number: number;
}

const forget = ({ runner, number }: GroupHandle) => runner.query((wasm) => wasm.forget_group(number), undefined);
const collected = new FinalizationRegistry(forget);
const trapFailure = () => internalFailure("the client came to an end");

/** Describes an acquire to the module of the first lock. */
function describe(locks: readonly Lock[], wait: number): GroupHandle | Failure {
    const identities = locks.map((lock) => lock.identity());
    const { runner } = (locks[0] as Lock).client.session;
    const { instance } = runner;
    const make = (wasm: Exports, now: number) => {
        const number = wasm.group(identities.length, instance.putDescription(identities), wait, now);
        return number === 0 ? instance.readFailure(wasm.failure()) : { runner, number };
    };
    return identities.includes("") ? trapFailure() : runner.query<GroupHandle | Failure>(make, trapFailure());
}

/** Returns the module's error if these locks can't be acquired together. */
export function checkGroup(locks: readonly Lock[]): Failure | undefined {
    const group = describe(locks, 0);
    return "runner" in group ? void forget(group) : group;
}

/** Carries out the steps of one acquire. */
export class GroupAcquire {
    /** The number of the whole acquire in the port. */
    #number = 0;
    /** The leases' numbers, by the position of their lock. */
    readonly #held = new Map<number, number>();
    /** The operation number of the pending acquire of one lock. */
    #pendingAcquire = 0;

    private constructor(
        readonly port: Port,
        readonly locks: readonly Lock[],
        /** Returns the call that acquires one lock, and waits for up to `wait` ms. */
        readonly start: (wait: number) => StartAcquire,
        readonly group: GroupHandle,
    ) {
        collected.register(this, group);
    }

    /** Begins the operation, and returns its number. */
    static begin(port: Port, locks: readonly Lock[], start: (wait: number) => StartAcquire, wait: number): number {
        const group = describe(locks, wait);
        return "runner" in group ? new GroupAcquire(port, locks, start, group).resume() : port.reject(group);
    }

    /** Whether the caller may have the leases. If not, it calls `resume`. */
    accept(): boolean {
        const { runner, number } = this.group;
        const areHeld = this.#areHeld();
        return runner.query((wasm, now) => wasm.group_accept(number, areHeld, now) === 1, false);
    }

    /** Releases the leases acquired so far, and continues as a new operation. Returns its number. */
    resume(): number {
        this.#releaseAll();
        this.#number = this.port.beginGroup(() => {
            this.port.cancel(this.#pendingAcquire);
            this.#releaseAll();
        });
        this.#step();
        return this.#number;
    }

    #areHeld(): number {
        return Number([...this.#held.values()].every((lease) => this.port.isHeld(lease)));
    }

    #step(): void {
        const { runner, number } = this.group;
        // A loss matters only at the end, and a check at each step would take quadratic time.
        const areHeld = this.#held.size < this.locks.length ? 1 : this.#areHeld();
        const next = runner.query((wasm, now) => {
            const at = wasm.group_step(number, areHeld, now);
            if (runner.instance.isFailure(at)) {
                return runner.instance.readFailure(at);
            }
            const view = runner.instance.viewRecord(at);
            return {
                step: view.getUint32(at + Field.DETAIL, true),
                position: view.getUint32(at + Field.OF, true),
                wait: view.getFloat64(at + Field.NUMBER, true),
            };
        }, undefined);
        if (next === undefined || !("step" in next)) {
            this.#fail(next ?? trapFailure());
        } else if (next.step === Step.TAKE) {
            const { position, wait } = next;
            const lock = this.locks[position] as Lock;
            this.#pendingAcquire = lock.begin(this.start(wait), (event) => this.#handleOutcome(position, lock, event));
        } else if (next.step === Step.RELEASE) {
            this.#releaseAll();
            this.#step();
        } else {
            const leases = this.locks.map((_, position) => this.#held.get(position) as number);
            this.port.grantGroup(this.#number, leases, this);
        }
    }

    #handleOutcome(position: number, lock: Lock, { kind, detail, payload }: ModuleEvent): void {
        if (kind === Kind.ACQUIRED) {
            this.#held.set(position, this.port.addLease(lock.client.session, detail));
            this.#step();
        } else {
            this.#fail(kind === Kind.FAILED ? (payload as Failure) : undefined);
        }
    }

    /** Ends the operation without leases: with an error, or with none if a try found a lock taken. */
    #fail(failure: Failure | undefined): void {
        this.#releaseAll();
        this.port.finishGroup(this.#number, failure);
    }

    #releaseAll(): void {
        for (const lease of this.#held.values()) {
            this.port.beginRelease(lease);
        }
        this.#held.clear();
    }
}
