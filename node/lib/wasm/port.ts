/** The operations of this thread's clients, and the leases that they brought, by number: what `native.d.ts` says of a `Port`. */

import type * as Native from "../native.js";
import { type Exports, Field, Kind } from "./exports.js";
import { lossName } from "./instance.js";
import { Outcomes } from "./outcomes.js";
import { platform } from "./platform.js";
import type { Told } from "./runner.js";
import { forwardLog, type Listener, latestSession, type Session } from "./session.js";

const KINDS = [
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
const LOST = 4;
const INTERNAL = 12;
const EXPIRED = 1;
const FOREVER = Number.POSITIVE_INFINITY;
const LONGEST_TIMER = 2 ** 31 - 1;

/** What somebody waits for. */
export interface Operation {
    /** The client's; several have those of an operation with parts. */
    readonly session?: Session;
    /** The lease whose number is nobody's after it. */
    readonly releases?: number;
    /** Reads the result from the record `done`, for an operation that has one. */
    readonly result?: (done: Told) => unknown;
    /** For an acquire that may wait: for how many ms its place in the queue lasts without the client. */
    readonly window?: number | undefined;
    /** For how many ms a lease lasts that it brings, if that is renewed. */
    readonly renewed?: number | undefined;
    /** Hears of its outcome, instead of JavaScript. */
    readonly ended?: ((told: Told) => void) | undefined;
    /** Gives up an operation with parts. */
    readonly giveUp?: () => void;
    /** Whether the client is over after it. */
    readonly closes?: boolean;
}

type Begun = Operation & { readonly session: Session };

/** A lease of this thread's. */
interface Held {
    readonly session: Session;
    /** The module's number of it. */
    readonly lease: number;
    /** Those that were taken with it, and that nobody has asked for. */
    others?: number[];
    /** The acquire that brought the lease, which continues if its caller can't accept the lease. */
    acquire?: Operation | undefined;
    /** For the first lease of locks of several clients: releases all of them, and begins their acquire again. */
    restart?: (() => number) | undefined;
    watched: boolean;
}

function failure(number: number, text: string): Native.Failure {
    return {
        number,
        message: `${text}; this is a bug in fencelock, please report it`,
        retryable: false,
        ambiguous: false,
    };
}

const { setInterval } = globalThis;

export class Port implements Native.Port, Listener {
    readonly #outcomes: Outcomes;
    readonly #underWay = new Map<number, Operation>();
    readonly #leases = new Map<number, Held>();
    readonly #sessions = new Set<Session>();
    #last = 0;
    /** Keeps the process alive while somebody waits. */
    #alive: NodeJS.Timeout | undefined;

    constructor(numbers: Float64Array, deliver: (count: number, others: unknown[] | null) => void) {
        this.#outcomes = new Outcomes(numbers, deliver, (session, told) => this.#outcome(session, told));
    }

    static errorKinds(): [number, string][] {
        return KINDS.map((name, at) => [at + 1, name]);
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
        const ended = failure(INTERNAL, `lock ${JSON.stringify(lock)}: its client came to an end`);
        return runner.look((calls) => instance.failure(calls.released(instance.putText(lock))), ended);
    }

    // Operations.

    /** Never 0. */
    #next(): number {
        this.#last = this.#last === LONGEST_TIMER ? 1 : this.#last + 1;
        return this.#last;
    }

    /** Begins an operation, whose outcome has the number that comes back. */
    begin(operation: Begun, call: (calls: Exports, number: number, now: number) => void): number {
        const { session } = operation;
        if (session.isOver) {
            return this.refuse(failure(INTERNAL, "the client came to an end"));
        }
        const number = this.#wait(operation);
        session.begin((calls, now) => call(calls, number, now), this.#underWay.size === 1);
        session.expect(operation.window);
        return number;
    }

    #wait(operation: Operation): number {
        const number = this.#next();
        this.#underWay.set(number, operation);
        if (this.#underWay.size === 1) {
            this.#alive ??= platform().apart(() => setInterval(() => undefined, LONGEST_TIMER));
            this.#alive.ref?.();
        }
        return number;
    }

    /** Notes an operation that consists of others, and ends by one of the two below. */
    open(giveUp: () => void): number {
        return this.#wait({ giveUp });
    }

    conclude(number: number, failure?: Native.Failure): void {
        this.#take(number);
        if (failure === undefined) {
            this.#outcomes.done(number);
        } else {
            this.#outcomes.add(number, true, failure);
        }
    }

    grantTogether(number: number, [first, ...others]: number[], restart: (() => number) | undefined): void {
        const held = this.#leases.get(first as number);
        this.#take(number);
        if (held !== undefined) {
            held.others = others;
            held.restart = restart;
            this.#outcomes.granted(number, first as number, ...this.#grant(first as number));
        }
    }

    #grant(lease: number): [fence: number, waited: number] {
        return this.#look(lease, (calls, held) => [calls.fence(held), calls.waited(held)], [0, 0]);
    }

    /** Tells an error under a new number: nothing was begun. */
    refuse(failure: Native.Failure): number {
        const number = this.#next();
        this.#outcomes.add(number, true, failure);
        return number;
    }

    cancel(number: number): void {
        const operation = this.#take(number);
        operation?.giveUp?.();
        operation?.session?.begin((calls, now) => calls.give_up(number, now), true);
    }

    /** The operation, if somebody waited for it; it is over then. */
    #take(number: number): Operation | undefined {
        const operation = this.#underWay.get(number);
        if (operation !== undefined) {
            this.#underWay.delete(number);
            if (this.#underWay.size === 0) {
                this.#alive?.unref?.();
            }
        }
        return operation;
    }

    told(session: Session, told: Told[]): void {
        this.#outcomes.told(session, told);
    }

    #outcome(session: Session, told: Told): void {
        const { kind, of, number, detail, said } = told;
        if (kind === Kind.LOST) {
            const lease = session.leases.get(of);
            if (lease !== undefined && this.#leases.get(lease)?.watched) {
                this.#outcomes.add(lease, false, lossName(detail));
            }
            return;
        }
        const operation = this.#take(of);
        if (operation === undefined) {
            if (kind === Kind.ACQUIRED) {
                // It was given up when the lock was there already.
                session.begin((calls, now) => calls.release(detail, this.#next(), FOREVER, now), false);
            }
        } else if (operation.ended !== undefined) {
            operation.ended(told);
        } else if (kind === Kind.ACQUIRED) {
            const waited = session.runner.look((calls) => calls.waited(detail), 0);
            this.#outcomes.granted(of, this.add(session, detail, operation.renewed, operation), number, waited);
        } else if (kind === Kind.FAILED || kind === Kind.TOLD) {
            this.#outcomes.add(of, kind === Kind.FAILED, said);
        } else if (operation.result !== undefined) {
            this.#outcomes.add(of, false, operation.result(told));
        } else {
            this.#forget(operation.releases ?? 0);
            if (operation.closes) {
                this.#sessions.delete(session);
                session.forget();
            }
            this.#outcomes.done(of);
        }
    }

    // Leases.

    /** Notes a lease, under the number that comes back. */
    add(session: Session, lease: number, renewed?: number, acquire?: Operation): number {
        const number = this.#next();
        this.#leases.set(number, { session, lease, acquire, watched: false });
        session.leases.set(lease, number);
        session.expect(renewed);
        return number;
    }

    /** As above, and puts the fence where JavaScript reads numbers. */
    addTelling(session: Session, lease: number, renewed?: number): number {
        this.#outcomes.numbers[0] = session.runner.look((calls) => calls.fence(lease), 0);
        return this.add(session, lease, renewed);
    }

    #forget(number: number): void {
        const held = this.#leases.get(number);
        if (held !== undefined) {
            this.#leases.delete(number);
            held.session.leases.delete(held.lease);
        }
    }

    #look<T>(number: number, look: (calls: Exports, lease: number, now: number) => T, otherwise: T): T {
        const held = this.#leases.get(number);
        return held === undefined
            ? otherwise
            : held.session.runner.look((calls, now) => look(calls, held.lease, now), otherwise);
    }

    accept(lease: number): boolean {
        const held = this.#leases.get(lease);
        if (held?.restart !== undefined) {
            return [lease, ...(held.others ?? [])].every((each) => this.isHeld(each));
        }
        let isAccepted = true;
        if (held?.acquire !== undefined) {
            held.session.begin((calls, now) => {
                isAccepted = calls.accept(held.lease, now) === 1;
            }, false);
        }
        return isAccepted;
    }

    beginResume(lease: number): number {
        const held = this.#leases.get(lease);
        if (held?.acquire === undefined) {
            return held?.restart?.() ?? this.refuse(Port.released(""));
        }
        this.#forget(lease);
        const operation = { ...held.acquire, session: held.session };
        return this.begin(operation, (calls, number, now) => calls.resume(held.lease, number, now));
    }

    isHeld(lease: number): boolean {
        return this.#look(lease, (calls, held, now) => calls.is_held(held, now) === 1, false);
    }

    remaining(lease: number): number {
        return this.#look(lease, (calls, held, now) => calls.remaining(held, now), 0);
    }

    replicas(lease: number): number {
        return this.#look(lease, (calls, held) => calls.replicas(held), 0);
    }

    slot(lease: number): number {
        return this.#look(lease, (calls, held) => calls.slot(held), 0);
    }

    ownerToken(lease: number): string {
        const instance = this.#leases.get(lease)?.session.runner.instance;
        return this.#look(lease, (calls, held) => instance?.recordText(calls.owner_token(held)) ?? "", "");
    }

    isDone(lease: number): boolean {
        return this.#look(lease, (calls, held) => calls.is_done(held) === 1, false);
    }

    lostReason(lease: number): string | null {
        const reason = this.#look(lease, (calls, held, now) => calls.lost(held, now), EXPIRED);
        return reason === 0 ? null : lossName(reason);
    }

    check(lease: number): Native.Failure | null {
        const instance = this.#leases.get(lease)?.session.runner.instance;
        const look = (calls: Exports, held: number, now: number) => {
            const at = calls.check(held, now);
            const isHeld = instance?.record(at).getUint32(at + Field.KIND, true) !== Kind.FAILED;
            return isHeld ? null : (instance?.failure(at) ?? null);
        };
        const lost = { ...failure(LOST, "the lease was lost, since its client came to an end"), reason: "expired" };
        return this.#look<Native.Failure | null>(lease, look, lost);
    }

    takeOther(lease: number): [number, number, number] | null {
        const held = this.#leases.get(lease);
        const other = held?.others?.shift();
        if (other !== undefined) {
            return [other, ...this.#grant(other)];
        }
        const next = this.#look(lease, (calls, first) => calls.next(first), 0);
        if (held === undefined || next === 0) {
            return null;
        }
        const number = this.add(held.session, next);
        return [number, ...this.#grant(number)];
    }

    watch(lease: number): void {
        const held = this.#leases.get(lease);
        if (held !== undefined && !held.watched) {
            held.watched = true;
            const reason = this.lostReason(lease);
            if (reason !== null) {
                this.#outcomes.add(lease, false, reason);
            }
        }
    }

    #beginOf(
        lease: number,
        call: (calls: Exports, lease: number, number: number, now: number) => void,
        releases = 0,
    ): number {
        const held = this.#leases.get(lease);
        return held === undefined
            ? this.refuse(Port.released(""))
            : this.begin({ session: held.session, releases }, (calls, number, now) =>
                  call(calls, held.lease, number, now),
              );
    }

    beginMarkDone(lease: number): number {
        return this.#beginOf(lease, (calls, held, number, now) => calls.mark_done(held, number, now));
    }

    beginRenew(lease: number): number {
        return this.#beginOf(lease, (calls, held, number, now) => calls.renew(held, number, now));
    }

    beginRelease(lease: number, limit?: number | null): number {
        const most = limit ?? FOREVER;
        return this.#beginOf(lease, (calls, held, number, now) => calls.release(held, number, most, now), lease);
    }

    handOn(lease: number): boolean {
        return this.#endBy("hand_on", lease);
    }

    leave(lease: number): boolean {
        return this.#endBy("leave", lease);
    }

    /** Ends a lease without a wait, if that is possible. At the end of a scope its release is written at once. */
    #endBy(way: "hand_on" | "leave", lease: number): boolean {
        const held = this.#leases.get(lease);
        let isOver = false;
        held?.session.begin((calls, now) => {
            isOver = calls[way](held.lease, now) === 1;
        }, way === "leave");
        if (isOver) {
            this.#forget(lease);
        }
        return isOver;
    }

    discard(lease: number): void {
        const held = this.#leases.get(lease);
        this.#forget(lease);
        held?.session.begin((calls, now) => calls.discard(held.lease, now), false);
    }

    // The end.

    /** Closes a client at the end of the process, unless it is over before. */
    keep(session: Session): void {
        this.#sessions.add(session);
    }

    /** Leases that are held may go on for so many ms. */
    close(session: Session, grace: number): number {
        if (session.isOver) {
            const number = this.#next();
            this.#outcomes.done(number);
            return number;
        }
        return this.begin({ session, closes: true }, (calls, number, now) => calls.close(number, grace, now));
    }

    /** There was a bug: every call ends, and so does every lease. The next call begins a new client. */
    ended(session: Session, text: string): void {
        this.#sessions.delete(session);
        const internal = failure(INTERNAL, `the client came to an end: ${text}`);
        for (const [number, operation] of this.#underWay) {
            if (operation.session === session) {
                this.told(session, [{ kind: Kind.FAILED, of: number, number: 0, detail: INTERNAL, said: internal }]);
            }
        }
        const losses = [...session.leases.keys()].map((of) => ({
            kind: Kind.LOST,
            of,
            number: 0,
            detail: EXPIRED,
            said: undefined,
        }));
        this.told(session, losses);
    }

    end(): void {
        // As with the native module, the program hears nothing of the leases that its exit ends.
        for (const held of this.#leases.values()) {
            held.watched = false;
        }
        const others = [...this.#sessions].filter((session) => !session.finish());
        if (others.length > 0) {
            platform().guard?.end(others);
        }
    }
}
