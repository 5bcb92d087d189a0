/** Implements `Port` of `native.d.ts`: tracks the pending operations and the leases of this thread's clients by number. */

import { setInterval } from "../base/globals.js";
import type * as Native from "../native.js";
import { CredentialsRequest } from "./credentials.js";
import { type Exports, Kind } from "./exports.js";
import { EXPIRED, INTERNAL, internalFailure, LOST_BY_TRAP } from "./failures.js";
import { fencedSetCall, type Word } from "./fenced.js";
import { lossName } from "./instance.js";
import { LeaseSet } from "./lease-sets.js";
import { Outcomes } from "./outcomes.js";
import { platform } from "./platform.js";
import type { ModuleEvent } from "./runner.js";
import { forwardLog, latestSession, type Session, type SessionListener } from "./session.js";

const ERROR_KINDS = [
    "acquire_timeout",
    "would_deadlock",
    "not_held",
    "lost",
    "unavailable",
    "denied",
    "cancelled",
    "closed",
    "invalid_argument",
    "unsupported",
    "backend",
    "internal",
];
const FOREVER = Number.POSITIVE_INFINITY;
const MAX_TIMER_MS = 2 ** 31 - 1;
/** The highest number of an operation or a lease, after which the numbers restart at 1. */
const MAX_NUMBER = 2 ** 31 - 1;

/** An operation whose outcome a caller is waiting for. */
export interface Operation {
    /** The session that runs the operation; missing for an acquire across clients, whose parts are separate operations. */
    readonly session?: Session;
    /** For a release: the lease whose number is freed on success. */
    readonly releases?: number;
    /** Reads the result from the record `done`, for an operation that has one. */
    readonly result?: (done: ModuleEvent) => unknown;
    /** Receives the outcome in place of `deliver`. */
    readonly onOutcome?: ((event: ModuleEvent) => void) | undefined;
    /** Cancels an acquire across clients. */
    readonly cancel?: () => void;
    /** Whether the operation closes the client. */
    readonly closes?: boolean;
}

type SessionOperation = Operation & { readonly session: Session };

/** An acquire that continues if its caller can't accept its leases. */
interface Resumable {
    accept(): boolean;
    /** Returns the number of the new operation. */
    resume(): number;
}

/** The port's record of a lease. */
interface LeaseEntry {
    readonly session: Session;
    /** The lease's number in the module, which differs from its number in the port. */
    readonly lease: number;
    /** The leases of other clients that were acquired with this one, and that `takeOthers` has not returned yet. */
    others?: number[];
    /** The acquire that got the lease. It is resumed if its caller can't accept the lease. */
    acquire?: Operation | undefined;
    /** Set on the first lease of an acquire across clients: that acquire. */
    group?: Resumable;
    isWatched: boolean;
    /** Whether the `Lease` object was garbage-collected. This record then stays only to report the loss to the lease's signal. */
    isForgotten?: boolean;
}

export class Port implements Native.Port, SessionListener {
    readonly #outcomes: Outcomes;
    readonly #pending = new Map<number, Operation>();
    readonly #leases = new Map<number, LeaseEntry>();
    readonly #sets = new Map<number, LeaseSet>();
    readonly #sessions = new Set<Session>();
    #lastNumber = 0;
    /** An idle timer that keeps the process alive while an operation is pending. */
    #keepAlive: NodeJS.Timeout | undefined;

    constructor(numbers: Float64Array, deliver: (count: number, others: unknown[] | null) => void) {
        this.#outcomes = new Outcomes(numbers, deliver, (session, event) => this.#handleEvent(session, event));
        platform().onCrash?.(() => this.end());
    }

    static errorKinds(): [number, string][] {
        return ERROR_KINDS.map((name, at) => [at + 1, name]);
    }

    static lossReasons(): string[] {
        return [1, 2, 3, 4, 5, 6, 7].map(lossName);
    }

    static forwardLog(rank: number): void {
        forwardLog(rank);
    }

    static released(lock: string): Native.Failure {
        const { runner } = latestSession();
        const { instance } = runner;
        const trapped = internalFailure(`lock ${JSON.stringify(lock)}: its client came to an end`);
        return runner.query((wasm) => instance.readFailure(wasm.released(instance.putText(lock))), trapped);
    }

    // Operations.

    /** Returns the next number for an operation or a lease. It is never 0, which marks an event without an operation. */
    #nextNumber(): number {
        this.#lastNumber = this.#lastNumber === MAX_NUMBER ? 1 : this.#lastNumber + 1;
        return this.#lastNumber;
    }

    /** Starts an operation, and returns the number under which its outcome is delivered. */
    begin(operation: SessionOperation, call: (wasm: Exports, number: number, now: number) => void): number {
        const { session } = operation;
        if (session.hasTrapped) {
            return this.reject(internalFailure("the client came to an end"));
        }
        const number = this.#addPending(operation);
        session.begin((wasm, now) => call(wasm, number, now), this.#pending.size === 1);
        return number;
    }

    #addPending(operation: Operation): number {
        const number = this.#nextNumber();
        this.#pending.set(number, operation);
        if (this.#pending.size === 1) {
            this.#keepAlive ??= platform().runDetached(() => setInterval(() => undefined, MAX_TIMER_MS));
            this.#keepAlive.ref?.();
        }
        return number;
    }

    /** Registers an acquire across clients, and returns its number. `finishGroup` or `grantGroup` ends it. */
    beginGroup(cancel: () => void): number {
        return this.#addPending({ cancel });
    }

    finishGroup(number: number, failure?: Native.Failure): void {
        this.#takePending(number);
        if (failure === undefined) {
            this.#outcomes.addDone(number);
        } else {
            this.#outcomes.add(number, true, failure);
        }
    }

    grantGroup(number: number, [first, ...others]: number[], group: Resumable): void {
        const held = this.#leases.get(first as number);
        this.#takePending(number);
        if (held !== undefined) {
            held.others = others;
            held.group = group;
            this.#outcomes.addGrant(number, first as number, ...this.#readGrant(first as number));
        }
    }

    #readGrant(lease: number): [fence: number, waited: number] {
        return this.#queryLease(lease, (wasm, held) => [wasm.fence(held), wasm.waited(held)], [0, 0]);
    }

    /** Returns the number of an operation that fails at once with this error. */
    reject(failure: Native.Failure): number {
        const number = this.#nextNumber();
        this.#outcomes.add(number, true, failure);
        return number;
    }

    cancel(number: number): void {
        const operation = this.#takePending(number);
        operation?.cancel?.();
        if (operation?.session !== undefined) {
            operation.session.begin((wasm, now) => wasm.give_up(number, now), true);
            // A grant that is on its way must be released before the caller can try the lock again.
            this.#outcomes.handleGrant(operation.session, number);
        }
    }

    /** Removes a pending operation and returns it; `undefined` if it has ended or was cancelled. */
    #takePending(number: number): Operation | undefined {
        const operation = this.#pending.get(number);
        if (operation !== undefined) {
            this.#pending.delete(number);
            if (this.#pending.size === 0) {
                this.#keepAlive?.unref?.();
            }
        }
        return operation;
    }

    handleEvents(session: Session, events: ModuleEvent[]): void {
        this.#outcomes.addEvents(session, events);
    }

    #handleEvent(session: Session, event: ModuleEvent): void {
        const { kind, of, number, detail, payload } = event;
        if (kind === Kind.LOST) {
            const lease = session.leases.get(of);
            const held = this.#leases.get(lease ?? 0);
            if (lease !== undefined && held?.isWatched) {
                this.#outcomes.add(lease, false, lossName(detail));
                if (held.isForgotten) {
                    this.#removeLease(lease);
                }
            }
            return;
        }
        if (kind === Kind.MEMBER_LOST) {
            const set = session.sets.get(of);
            set?.noteLoss(session);
            if (set?.isWatched) {
                this.#outcomes.add(set.number, false, lossName(detail));
            }
            return;
        }
        if (kind === Kind.CREDENTIALS) {
            this.#outcomes.add(0, false, new CredentialsRequest(session.credentialsSource, session.runner, of));
            return;
        }
        const operation = this.#takePending(of);
        if (operation === undefined) {
            if (kind === Kind.ACQUIRED) {
                // The acquire was cancelled after the module had granted the lock.
                session.begin((wasm, now) => wasm.release(detail, this.#nextNumber(), FOREVER, now), false);
            }
        } else if (operation.onOutcome !== undefined) {
            operation.onOutcome(event);
        } else if (kind === Kind.ACQUIRED) {
            const waited = session.runner.query((wasm) => wasm.waited(detail), 0);
            this.#outcomes.addGrant(of, this.addLease(session, detail, operation), number, waited);
        } else if (kind === Kind.FAILED || kind === Kind.TOLD) {
            this.#outcomes.add(of, kind === Kind.FAILED, payload);
        } else if (operation.result !== undefined) {
            this.#outcomes.add(of, false, operation.result(event));
        } else {
            this.#removeLease(operation.releases ?? 0);
            if (operation.closes) {
                this.#sessions.delete(session);
                session.forget();
            }
            this.#outcomes.addDone(of);
        }
    }

    // Leases.

    /** Registers a lease of the module, and returns its number in the port. */
    addLease(session: Session, lease: number, acquire?: Operation): number {
        const number = this.#nextNumber();
        this.#leases.set(number, { session, lease, acquire, isWatched: false });
        session.leases.set(lease, number);
        return number;
    }

    /** Like `addLease`, and writes the fencing token to the first of the port's shared numbers, as `takeLingering` promises. */
    addLingeringLease(session: Session, lease: number): number {
        this.#outcomes.numbers[0] = session.runner.query((wasm) => wasm.fence(lease), 0);
        return this.addLease(session, lease);
    }

    #removeLease(number: number): void {
        const held = this.#leases.get(number);
        if (held !== undefined) {
            this.#leases.delete(number);
            held.session.leases.delete(held.lease);
        }
    }

    #queryLease<T>(number: number, query: (wasm: Exports, lease: number, now: number) => T, fallback: T): T {
        const held = this.#leases.get(number);
        return held === undefined
            ? fallback
            : held.session.runner.query((wasm, now) => query(wasm, held.lease, now), fallback);
    }

    accept(lease: number): boolean {
        const held = this.#leases.get(lease);
        if (held?.group !== undefined) {
            return held.group.accept();
        }
        let isAccepted = true;
        if (held?.acquire !== undefined) {
            held.session.begin((wasm, now) => {
                isAccepted = wasm.accept(held.lease, now) === 1;
            }, false);
        }
        return isAccepted;
    }

    beginResume(lease: number): number {
        const held = this.#leases.get(lease);
        if (held?.acquire === undefined) {
            return held?.group?.resume() ?? this.reject(Port.released(""));
        }
        this.#removeLease(lease);
        const operation = { ...held.acquire, session: held.session };
        return this.begin(operation, (wasm, number, now) => wasm.resume(held.lease, number, now));
    }

    isHeld(lease: number): boolean {
        return this.#queryLease(lease, (wasm, held, now) => wasm.is_held(held, now) === 1, false);
    }

    remaining(lease: number): number {
        return this.#queryLease(lease, (wasm, held, now) => wasm.remaining(held, now), 0);
    }

    replicas(lease: number): number {
        return this.#queryLease(lease, (wasm, held) => wasm.replicas(held), 0);
    }

    slot(lease: number): number {
        return this.#queryLease(lease, (wasm, held) => wasm.slot(held), 0);
    }

    ownerToken(lease: number): string {
        const instance = this.#leases.get(lease)?.session.runner.instance;
        return this.#queryLease(lease, (wasm, held) => instance?.recordText(wasm.owner_token(held)) ?? "", "");
    }

    isDone(lease: number): boolean {
        return this.#queryLease(lease, (wasm, held) => wasm.is_done(held) === 1, false);
    }

    lostReason(lease: number): string | null {
        const reason = this.#queryLease(lease, (wasm, held, now) => wasm.lost(held, now), EXPIRED);
        return reason === 0 ? null : lossName(reason);
    }

    check(lease: number): Native.Failure | null {
        const instance = this.#leases.get(lease)?.session.runner.instance;
        const query = (wasm: Exports, held: number, now: number) => {
            const at = wasm.check(held, now);
            return instance?.isFailure(at) ? instance.readFailure(at) : null;
        };
        return this.#queryLease<Native.Failure | null>(lease, query, LOST_BY_TRAP);
    }

    fencedName(lease: number, hasMark: boolean): string | Native.Failure {
        const instance = this.#leases.get(lease)?.session.runner.instance;
        const query = (wasm: Exports, held: number, now: number) =>
            instance?.readResult(wasm.fenced_name(held, Number(hasMark), now)) ?? LOST_BY_TRAP;
        return this.#queryLease(lease, query, LOST_BY_TRAP);
    }

    confirm(lease: number): void {
        const held = this.#leases.get(lease);
        held?.session.begin((wasm, now) => wasm.confirm(held.lease, now), false);
    }

    takeOthers(lease: number): Float64Array {
        const held = this.#leases.get(lease);
        const others = held?.others?.splice(0) ?? [];
        const takeNext = () => this.#queryLease(lease, (wasm, first) => wasm.next(first), 0);
        for (let next = takeNext(); held !== undefined && next !== 0; next = takeNext()) {
            others.push(this.addLease(held.session, next));
        }
        return Float64Array.from(others.flatMap((other) => [other, ...this.#readGrant(other)]));
    }

    watch(lease: number): void {
        const held = this.#leases.get(lease);
        if (held !== undefined && !held.isWatched) {
            held.isWatched = true;
            const reason = this.lostReason(lease);
            if (reason !== null) {
                this.#outcomes.add(lease, false, reason);
            }
        }
    }

    #beginOnLease(
        lease: number,
        call: (wasm: Exports, lease: number, number: number, now: number) => void,
        releases = 0,
    ): number {
        const held = this.#leases.get(lease);
        return held === undefined
            ? this.reject(Port.released(""))
            : this.begin({ session: held.session, releases }, (wasm, number, now) =>
                  call(wasm, held.lease, number, now),
              );
    }

    beginMarkDone(lease: number): number {
        return this.#beginOnLease(lease, (wasm, held, number, now) => wasm.mark_done(held, number, now));
    }

    beginRenew(lease: number): number {
        return this.#beginOnLease(lease, (wasm, held, number, now) => wasm.renew(held, number, now));
    }

    beginRelease(lease: number, limit?: number | null): number {
        const timeout = limit ?? FOREVER;
        return this.#beginOnLease(lease, (wasm, held, number, now) => wasm.release(held, number, timeout, now), lease);
    }

    beginDetach(lease: number, keep?: number | null): number | Native.Failure {
        const held = this.#leases.get(lease);
        if (held === undefined) {
            return Port.released("");
        }
        const { session } = held;
        let text = LOST_BY_TRAP as string | Native.Failure;
        const number = this.#addPending({ session, result: () => text });
        session.begin((wasm, now) => {
            text = session.runner.instance.readResult(wasm.detach(held.lease, number, keep ?? Number.NaN, now));
        }, true);
        if (typeof text !== "string") {
            this.#takePending(number);
            return text;
        }
        this.#removeLease(lease);
        return number;
    }

    handOn(lease: number): boolean {
        return this.#endWithoutWait("hand_on", lease);
    }

    leave(lease: number): boolean {
        return this.#endWithoutWait("leave", lease);
    }

    /** Ends a lease without waiting for the server, and returns whether that was possible. `leave` writes its release at once. */
    #endWithoutWait(method: "hand_on" | "leave", lease: number): boolean {
        const held = this.#leases.get(lease);
        let hasEnded = false;
        held?.session.begin((wasm, now) => {
            hasEnded = wasm[method](held.lease, now) === 1;
        }, method === "leave");
        if (hasEnded) {
            this.#removeLease(lease);
        }
        return hasEnded;
    }

    discard(lease: number): void {
        const held = this.#leases.get(lease);
        this.#removeLease(lease);
        held?.session.begin((wasm, now) => wasm.discard(held.lease, now), false);
    }

    forget(lease: number): void {
        const held = this.#leases.get(lease);
        if (held?.isWatched && this.isHeld(lease)) {
            held.isForgotten = true;
        } else {
            this.#removeLease(lease);
        }
        held?.session.begin((wasm, now) => wasm.forget(held.lease, now), false);
    }

    // Sets of leases.

    formSet(leases: Uint32Array): number {
        const bySession = new Map<Session, number[]>();
        for (const number of leases) {
            const held = this.#leases.get(number);
            if (held !== undefined) {
                bySession.getOrInsert(held.session, []).push(held.lease);
            }
        }
        const number = this.#nextNumber();
        this.#sets.set(number, new LeaseSet(number, leases, bySession));
        return number;
    }

    forgetSet(set: number): void {
        this.#sets.get(set)?.forget();
        this.#sets.delete(set);
    }

    checkSet(set: number): Native.Failure | null {
        return this.#sets.get(set)?.check() ?? null;
    }

    setRemaining(set: number): number {
        return this.#sets.get(set)?.remaining() ?? 0;
    }

    setLosses(set: number): [number, string][] {
        return this.#sets.get(set)?.losses() ?? [];
    }

    ownerTokens(set: number): string[] {
        return Array.from(this.#sets.get(set)?.leases ?? [], (lease) => this.ownerToken(lease));
    }

    fencedSetCall(
        set: number,
        mark: Word | undefined | null,
        commands: Word[][],
    ): Native.ScriptCallParts | Native.Failure {
        const locks = this.#sets.get(set)?.fencedLocks() ?? Port.released("");
        return typeof locks === "string" ? fencedSetCall(locks, mark, commands) : locks;
    }

    fencedSetStatus(set: number, status: number, failure: string): Native.Failure | null {
        const held = this.#sets.get(set);
        return held === undefined ? Port.released("") : held.fencedStatus(status, failure);
    }

    watchSet(set: number): void {
        const held = this.#sets.get(set);
        if (held !== undefined) {
            held.isWatched = true;
            const reason = held.check()?.reason;
            if (reason !== undefined) {
                this.#outcomes.add(set, false, reason);
            }
        }
    }

    beginReleaseSet(set: number, endsScope: boolean, limit?: number | null): number {
        const held = this.#sets.get(set);
        if (held === undefined) {
            return this.reject(Port.released(""));
        }
        const number = this.#nextNumber();
        held.release(this, endsScope, limit ?? FOREVER, (failure) => {
            if (failure === null) {
                this.forgetSet(set);
                held.leases.forEach((lease) => void this.#removeLease(lease));
            }
            this.finishGroup(number, failure ?? undefined);
        });
        return number;
    }

    discardSet(set: number): void {
        const leases = this.#sets.get(set)?.leases;
        this.forgetSet(set);
        leases?.forEach((lease) => void this.discard(lease));
    }

    // Closing.

    /** Registers a session to be closed at the exit of the process, unless it ends earlier. */
    addSession(session: Session): void {
        this.#sessions.add(session);
    }

    /** Starts to close a client. Held leases may continue for `grace` ms. */
    close(session: Session, grace: number): number {
        if (session.hasTrapped) {
            const number = this.#nextNumber();
            this.#outcomes.addDone(number);
            return number;
        }
        return this.begin({ session, closes: true }, (wasm, number, now) => wasm.close(number, grace, now));
    }

    /** Fails all operations and leases of a session whose module has trapped. The client's next call creates a new session. */
    handleTrap(session: Session, text: string): void {
        this.#sessions.delete(session);
        const payload = internalFailure(`the client came to an end: ${text}`);
        for (const [number, operation] of this.#pending) {
            if (operation.session === session) {
                this.handleEvents(session, [{ kind: Kind.FAILED, of: number, number: 0, detail: INTERNAL, payload }]);
            }
        }
        const losses = (kind: number, subjects: Iterable<number>) =>
            Array.from(subjects, (of) => ({ kind, of, number: 0, detail: EXPIRED, payload: undefined }));
        this.handleEvents(session, losses(Kind.LOST, session.leases.keys()));
        this.handleEvents(session, losses(Kind.MEMBER_LOST, session.sets.keys()));
    }

    end(): void {
        const others = [...this.#sessions].filter((session) => !session.closeAtExit());
        if (others.length > 0) {
            platform().standby?.closeAtExit(others);
        }
    }

    /** Writes the requests that wait for their batch. */
    flush(): void {
        for (const session of this.#sessions) {
            session.flush();
        }
    }
}

/** Writes the requests of the port's clients to their sockets, without waiting for a response. */
export function flushRequests(port: Native.Port): void {
    (port as Port).flush();
}
