/**
 * A set of leases on the WebAssembly module. A set in the module covers only one client, so a set across clients has several,
 * whose results this file merges.
 */

import type { Failure } from "../native.js";
import { type Exports, Kind } from "./exports.js";
import { EXPIRED, LOST, LOST_BY_TRAP, NOT_HELD } from "./failures.js";
import { lossName } from "./instance.js";
import type { Port } from "./port.js";
import type { ModuleEvent } from "./runner.js";
import type { Session } from "./session.js";

/** The values of the argument `end` of `release_set`. */
const End = { RELEASE: 0, LEAVE: 1 } as const;

/** The leases of one client within a `LeaseSet`. They form one set in that client's module. */
interface LeasesOfClient {
    readonly session: Session;
    /** The set's number in the module. */
    readonly set: number;
    /** The numbers of its leases in the module. */
    readonly leases: readonly number[];
}

/**
 * Merges the clients' errors into that of the whole set: the first loss, or else the first other error. `NOT_HELD` counts only if
 * no client has a lease left.
 */
function failureOfAll(each: readonly (Failure | null)[]): Failure | null {
    const failures = each.filter((failure) => failure !== null);
    return (
        failures.find(({ number }) => number === LOST) ??
        failures.find(({ number }) => number !== NOT_HELD) ??
        (failures.length === each.length ? (failures[0] ?? null) : null)
    );
}

export class LeaseSet {
    /** Whether JavaScript waits to be told of the set's next loss. */
    isWatched = false;
    /** The leases of each client. The client with the first loss is moved to the front, so that the set reports its error. */
    #clients: LeasesOfClient[] = [];
    #hasLoss = false;

    /**
     * @param number The set's number in the port.
     * @param leases The numbers of its leases in the port.
     * @param bySession The same leases for each client, by their numbers in that client's module.
     */
    constructor(
        readonly number: number,
        readonly leases: Uint32Array,
        bySession: Map<Session, number[]>,
    ) {
        for (const [session, own] of bySession) {
            const { runner } = session;
            const set = runner.query((wasm, now) => wasm.form_set(runner.instance.putNumbers(own), now), 0);
            session.sets.set(set, this);
            this.#clients.push({ session, set, leases: own });
        }
    }

    forget(): void {
        for (const { session, set } of this.#clients) {
            session.sets.delete(set);
            session.runner.query((wasm) => wasm.forget_set(set), undefined);
        }
    }

    /** Notes that a client has lost a lease of this set. */
    noteLoss(session: Session): void {
        if (!this.#hasLoss) {
            this.#hasLoss = true;
            const isFirst = (client: LeasesOfClient) => Number(client.session === session);
            this.#clients = [...this.#clients].sort((one, other) => isFirst(other) - isFirst(one));
        }
    }

    check(): Failure | null {
        const check = ({ session: { runner }, set }: LeasesOfClient) => {
            const query = (wasm: Exports, now: number) => {
                const at = wasm.check_set(set, now);
                return runner.instance.isFailure(at) ? runner.instance.readFailure(at) : null;
            };
            return runner.query(query, LOST_BY_TRAP);
        };
        return failureOfAll(this.#clients.map(check));
    }

    remaining(): number {
        const each = this.#clients.map(({ session, set }) =>
            session.runner.query((wasm, now) => wasm.set_remaining(set, now), 0),
        );
        // Skip a client whose leases were all released: it reports 0, but the rest of the set is still held.
        const times = each.filter((time) => time > 0);
        return times.length === 0 || this.check() ? 0 : Math.min(...times);
    }

    /** Returns the port's number of each lost lease, with the reason. */
    losses(): [number, string][] {
        return this.#clients.flatMap(({ session, set, leases }) => {
            const { runner } = session;
            const losses = runner.query<[number, number][]>(
                (wasm, now) => JSON.parse(runner.instance.recordText(wasm.set_losses(set, now))),
                leases.map((_, at) => [at, EXPIRED]),
            );
            const numberAt = (at: number) => session.leases.get(leases[at] as number) ?? 0;
            return losses.map(([at, reason]): [number, string] => [numberAt(at), lossName(reason)]);
        });
    }

    /** Checks the set, and returns the text that describes its held leases to `fenced_set_call`. */
    fencedLocks(): string | Failure {
        const describe = ({ session: { runner }, set }: LeasesOfClient) =>
            runner.query((wasm, now) => runner.instance.readResult(wasm.fenced_locks(set, now)), LOST_BY_TRAP);
        const each = this.#clients.map(describe);
        const failure = failureOfAll(each.map((locks) => (typeof locks === "string" ? null : locks)));
        return failure ?? each.filter((locks) => typeof locks === "string").join("");
    }

    /** Returns the error for the status of the fenced script. Only the client of a refused lease can name its lock. */
    fencedStatus(status: number, text: string): Failure | null {
        const each = this.#clients.map(({ session, set }) => {
            const { instance } = session.runner;
            let failure: Failure | null = LOST_BY_TRAP;
            session.begin((wasm, now) => {
                const at = wasm.fenced_set_status(set, status, instance.putText(text), now);
                failure = instance.isFailure(at) ? instance.readFailure(at) : null;
            }, false);
            return failure as Failure | null;
        });
        return each.find((failure) => failure?.lock !== undefined) ?? each[0] ?? null;
    }

    /** Starts each client's release, and calls `done` after the last one. */
    release(port: Port, endsScope: boolean, limit: number, done: (failure: Failure | null) => void): void {
        this.isWatched = false;
        const results: (Failure | null)[] = [];
        let left = this.#clients.length;
        this.#clients.forEach(({ session, set }, at) => {
            const finish = (failure: Failure | null) => {
                results[at] = failure;
                if (--left === 0) {
                    done(failureOfAll(results));
                }
            };
            if (session.hasTrapped) {
                finish(LOST_BY_TRAP);
                return;
            }
            const onOutcome = ({ kind, payload }: ModuleEvent) =>
                finish(kind === Kind.FAILED ? (payload as Failure) : null);
            const end = endsScope ? End.LEAVE : End.RELEASE;
            port.begin({ session, onOutcome }, (wasm, number, now) => wasm.release_set(set, number, end, limit, now));
        });
    }
}
