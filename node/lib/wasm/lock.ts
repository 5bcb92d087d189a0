/** Implements `Lock` of `native.d.ts` on the WebAssembly module. */

import type { NamedOption } from "../api/options.js";
import type * as Native from "../native.js";
import type { Client } from "./client.js";
import type { Exports } from "./exports.js";
import { checkGroup, GroupAcquire } from "./group-acquire.js";
import { withoutClient } from "./module.js";
import type { Port } from "./port.js";
import type { ModuleEvent } from "./runner.js";
import type { Session } from "./session.js";

const FOREVER = Number.POSITIVE_INFINITY;

/** Frees the module's description of a lock that was garbage-collected. */
const collected = new FinalizationRegistry(({ session, number }: LockHandle) =>
    session.runner.query((wasm) => wasm.forget_lock(number), undefined),
);

/** A lock's number in the module of one session. */
interface LockHandle {
    readonly session: Session;
    readonly number: number;
}

/** The name and options of a lock, as they are passed to the module. */
interface LockDescription {
    readonly name: string;
    readonly options: readonly NamedOption[];
    readonly tick?: string;
    readonly keep?: number | undefined;
}

/** Starts an acquire in the module. `lock` is the module's number of the lock, and `number` is that of the operation. */
export type StartAcquire = (lock: number, wasm: Exports, number: number, now: number) => void;

export function detachedName(text: string): string | Native.Failure {
    return withoutClient((instance) => instance.readResult(instance.wasm.detached_name(instance.putText(text))));
}

/** Unlike a native lock, this one serves only its own name. */
export class Lock implements Omit<Native.Lock, "withName" | "checkName" | "withOthers" | "once"> {
    #handle: LockHandle | undefined;

    private constructor(
        readonly port: Port,
        readonly client: Client,
        readonly parts: LockDescription,
        /** The other locks of the same client that are acquired with this one. */
        readonly others: readonly Lock[] = [],
        /** All locks of a `lockAll`, if they belong to different clients. */
        readonly acrossClients?: readonly Lock[],
    ) {}

    static describe(port: Port, client: Client, name: string, options: NamedOption[]): Lock | Native.Failure {
        return new Lock(port, client, { name, options }).#validate();
    }

    withOthers(given: Lock[], names: string[]): Lock | Native.Failure {
        const others = names.map((_, at) => given[at] ?? this);
        if (others.every(({ client }) => client === this.client)) {
            return new Lock(this.port, this.client, this.parts, others).#validate();
        }
        const all = [this, ...others];
        return checkGroup(all) ?? new Lock(this.port, this.client, this.parts, [], all);
    }

    once(tick: string, keep?: number | null): Lock | Native.Failure {
        return new Lock(this.port, this.client, { ...this.parts, tick, keep: keep ?? undefined }).#validate();
    }

    #validate(): Lock | Native.Failure {
        const described = this.#describe(this.client.session);
        return typeof described === "object" ? described : this;
    }

    /** Describes the lock to the session's module on first use. Returns the lock's number there, or the module's error. */
    #describe(session: Session): number | Native.Failure {
        if (this.#handle?.session === session) {
            return this.#handle.number;
        }
        const { instance } = session.runner;
        const { name, tick, keep, options } = this.parts;
        const fields: (NamedOption[1] | undefined)[] = [name, tick, keep];
        for (const [option, value] of options) {
            const isNumber = typeof value === "number";
            fields.push(option, isNumber ? value : undefined, isNumber ? undefined : value);
        }
        const others: number[] = [];
        for (const other of this.others) {
            const described = other.#describe(session);
            if (typeof described === "object") {
                return described;
            }
            others.push(described);
        }
        const result = session.runner.query<number | Native.Failure>((wasm) => {
            const orFailure = (number: number) => (number === 0 ? instance.readFailure(wasm.failure()) : number);
            const first = orFailure(wasm.lock_with(options.length, instance.putDescription(fields)));
            if (typeof first !== "number" || others.length === 0) {
                return first;
            }
            const all = orFailure(wasm.several(first, instance.putNumbers(others)));
            wasm.forget_lock(first);
            return all;
        }, 0);
        if (typeof result === "number") {
            this.#handle = { session, number: result };
            collected.register(this, this.#handle);
        }
        return result;
    }

    get name(): string {
        const { name, tick } = this.parts;
        return tick === undefined ? name : `${name}@${tick}`;
    }

    takeLingering(): number {
        const { session } = this.client;
        const number = this.#describe(session);
        let lease = 0;
        if (typeof number === "number" && this.acrossClients === undefined) {
            session.begin((wasm, now) => {
                lease = wasm.take_lingering(number, now);
            }, false);
        }
        return lease === 0 ? 0 : this.port.addLingeringLease(session, lease);
    }

    beginAcquire(timeout?: number | null): number {
        const start =
            (wait: number): StartAcquire =>
            (lock, wasm, number, now) =>
                wasm.acquire(lock, number, wait, now);
        return this.#begin(start, timeout ?? FOREVER);
    }

    beginTryAcquire(within?: number | null): number {
        const limit = within ?? FOREVER;
        return this.#begin(() => (lock, wasm, number, now) => wasm.try_acquire(lock, number, limit, now), 0);
    }

    #begin(start: (wait: number) => StartAcquire, wait: number): number {
        const { acrossClients, port } = this;
        return acrossClients === undefined
            ? this.begin(start(wait))
            : GroupAcquire.begin(port, acrossClients, start, wait);
    }

    /** Starts an acquire. If `onOutcome` is given, the outcome goes to it and not to the port's `deliver`. */
    begin(call: StartAcquire, onOutcome?: (event: ModuleEvent) => void): number {
        const { session } = this.client;
        const lock = this.#describe(session);
        if (typeof lock === "object") {
            return this.port.reject(lock);
        }
        return this.port.begin({ session, onOutcome }, (wasm, number, now) => call(lock, wasm, number, now));
    }

    /** Returns a text that identifies the lock to another client's module; empty if this lock's module has trapped. */
    identity(): string {
        const { session } = this.client;
        const lock = this.#describe(session);
        const { instance } = session.runner;
        return typeof lock === "object"
            ? ""
            : session.runner.query((wasm) => instance.recordText(wasm.place(lock)), "");
    }
}
