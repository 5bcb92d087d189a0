/** The description of a lock: what `native.d.ts` says of it. */

import type * as Native from "../native.js";
import type { Client } from "./client.js";
import type { Exports } from "./exports.js";
import type { Port } from "./port.js";
import type { Told } from "./runner.js";
import type { Session } from "./session.js";
import { checkTogether, Together } from "./together.js";

const DEFAULT_TTL = 10_000;
/** The server keeps the place of a silent waiter for so many ms at most. */
const LONGEST_WINDOW = 30_000;
/** A drop-in's waiter asks for a lease of so many ms at most. */
const OFFER = 10_000;
const SHORTEST_TTL = 50;
/** The guard treats a wait with a shorter timeout as one of this many ms. */
const SHORTEST_GUARDED_WAIT = 1000;
const FOREVER = Number.POSITIVE_INFINITY;

/** Has the module forget what nobody can use any more. */
const collected = new FinalizationRegistry(({ session, number }: Described) =>
    session.runner.look((calls) => calls.forget_lock(number), undefined),
);

/** A lock as a module knows it. */
interface Described {
    readonly session: Session;
    readonly number: number;
}

/** The description of a lock, as the module reads it. */
interface Parts extends Native.LockParts {
    readonly name: string;
    readonly tick?: string;
    readonly keep?: number | undefined;
}

/** Has a module take the lock that it knows by a number. */
export type Call = (lock: number, calls: Exports, number: number, now: number) => void;

const flag = (value: boolean | undefined) => (value === undefined ? undefined : Number(value));

export class Lock implements Native.Lock {
    /** How long a lease lasts without renewal, if there is one; of several the shortest time. */
    readonly renewed: number | undefined;
    /** How long a wait for it lasts without the client; of several the shortest time. */
    readonly #window: number;
    #described: Described | undefined;

    private constructor(
        readonly port: Port,
        readonly client: Client,
        readonly parts: Parts,
        /** Those that are taken with it. */
        readonly others: readonly Lock[] = [],
        /** All of them, if they are of several clients. */
        readonly apart?: readonly Lock[],
    ) {
        const own = parts.renew === false || parts.expiry !== undefined ? undefined : (parts.ttl ?? DEFAULT_TTL);
        const all = [own, ...others.map(({ renewed }) => renewed)].filter((ttl) => ttl !== undefined);
        this.renewed = all.length > 0 ? Math.min(...all) : undefined;
        const ttl = Math.max(parts.expiry ?? parts.ttl ?? DEFAULT_TTL, SHORTEST_TTL);
        const longest = parts.outage === undefined ? LONGEST_WINDOW : OFFER;
        this.#window = Math.min(ttl, longest, ...others.map((other) => other.#window));
    }

    static describe(port: Port, client: Client, name: string, parts: Native.LockParts): Lock | Native.Failure {
        return new Lock(port, client, { ...parts, name }).#checked();
    }

    withOthers(others: Lock[]): Lock | Native.Failure {
        if (others.every(({ client }) => client === this.client)) {
            return new Lock(this.port, this.client, this.parts, others).#checked();
        }
        const all = [this, ...others];
        return checkTogether(all) ?? new Lock(this.port, this.client, this.parts, [], all);
    }

    once(tick: string, keep?: number | null): Lock | Native.Failure {
        return new Lock(this.port, this.client, { ...this.parts, tick, keep: keep ?? undefined }).#checked();
    }

    #checked(): Lock | Native.Failure {
        const described = this.#describe(this.client.session);
        return typeof described === "object" ? described : this;
    }

    /** Its number in a module, or why that refuses it. */
    #describe(session: Session): number | Native.Failure {
        if (this.#described?.session === session) {
            return this.#described.number;
        }
        const { instance } = session.runner;
        const { ttl, renew, maxHold, minReplicas, shared, slots, linger, confirmRelease, keep } = this.parts;
        const { name, label, tick, group, expiry, outage, token, replaces } = this.parts;
        const numbers = [
            ttl,
            flag(renew),
            maxHold,
            minReplicas,
            flag(shared),
            slots,
            linger,
            flag(confirmRelease),
            keep,
        ];
        const others: number[] = [];
        for (const other of this.others) {
            const described = other.#describe(session);
            if (typeof described === "object") {
                return described;
            }
            others.push(described);
        }
        const made = session.runner.look<number | Native.Failure>((calls) => {
            let number = calls.lock(instance.describe(numbers, [name, label, tick, group]));
            let failed = number === 0 ? instance.failure(calls.failure()) : undefined;
            const derive = (describe: (base: number) => number) => {
                if (failed === undefined) {
                    const base = number;
                    number = describe(base);
                    failed = number === 0 ? instance.failure(calls.failure()) : undefined;
                    calls.forget_lock(base);
                }
            };
            if ((expiry ?? outage ?? token ?? replaces) !== undefined) {
                derive((base) => calls.drop_in(base, instance.describe([expiry, outage], [token, replaces])));
            }
            if (others.length > 0) {
                derive((base) => calls.several(base, instance.putNumbers(others)));
            }
            return failed ?? number;
        }, 0);
        if (typeof made === "number") {
            this.#described = { session, number: made };
            collected.register(this, this.#described);
        }
        return made;
    }

    get name(): string {
        const { name, tick } = this.parts;
        return tick === undefined ? name : `${name}@${tick}`;
    }

    takeLingering(): number {
        const { session } = this.client;
        const number = this.#describe(session);
        let lease = 0;
        if (typeof number === "number" && this.apart === undefined) {
            session.begin((calls, now) => {
                lease = calls.take_lingering(number, now);
            }, false);
        }
        return lease === 0 ? 0 : this.port.addTelling(session, lease, this.renewed);
    }

    beginAcquire(timeout?: number | null): number {
        const take =
            (wait: number): Call =>
            (lock, calls, number, now) =>
                calls.acquire(lock, number, wait, now);
        return this.#begin(take, timeout ?? FOREVER);
    }

    beginTryAcquire(within?: number | null): number {
        const limit = within ?? FOREVER;
        return this.#begin(() => (lock, calls, number, now) => calls.try_acquire(lock, number, limit, now), 0);
    }

    #begin(take: (wait: number) => Call, wait: number): number {
        const { apart, port } = this;
        return apart === undefined ? this.begin(take(wait), wait) : new Together(port, apart, take, wait).begin();
    }

    /** Begins to take it; `ended` hears of the outcome, instead of JavaScript. */
    begin(call: Call, wait: number, ended?: (told: Told) => void): number {
        const { session } = this.client;
        const lock = this.#describe(session);
        if (typeof lock === "object") {
            return this.port.refuse(lock);
        }
        // The guard also has to end the wait in time. The lower limit keeps its checks rare.
        const window = wait > 0 ? Math.min(this.#window, Math.max(wait, SHORTEST_GUARDED_WAIT)) : undefined;
        const operation = { session, renewed: this.renewed, window, ended };
        return this.port.begin(operation, (calls, number, now) => call(lock, calls, number, now));
    }

    /** Where it comes in the order in which all callers take their locks. */
    place(): string {
        const { session } = this.client;
        const lock = this.#describe(session);
        const { instance } = session.runner;
        return typeof lock === "object"
            ? ""
            : session.runner.look((calls) => instance.recordText(calls.place(lock)), "");
    }
}
