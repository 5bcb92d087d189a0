/** Locks of several clients at once: all of them, or none. Those of one client are taken together by its module. */

import type { Failure } from "../native.js";
import { Kind } from "./exports.js";
import type { Call, Lock } from "./lock.js";
import { platform } from "./platform.js";
import type { Port } from "./port.js";
import type { Told } from "./runner.js";

const MOST = 100;
const INVALID_ARGUMENT = 9;

const bytewise = (one: string, other: string) => Buffer.compare(Buffer.from(one), Buffer.from(other));

function refused(message: string, lock?: string): Failure {
    return {
        number: INVALID_ARGUMENT,
        message,
        retryable: false,
        ambiguous: false,
        ...(lock !== undefined && { lock }),
    };
}

/** Refuses what can't be taken together. */
export function checkTogether(locks: readonly Lock[]): Failure | undefined {
    if (locks.length > MOST) {
        return refused(
            "more than 100 locks are requested at once; give at most 100, or use one lock that stands for all of them",
        );
    }
    const places = new Set<string>();
    for (const lock of locks) {
        const place = lock.place();
        if (places.has(place)) {
            const what = "the lock is named twice, and would wait for itself; give each lock once";
            return refused(`lock ${JSON.stringify(lock.name)}: ${what}`, lock.name);
        }
        places.add(place);
    }
    return undefined;
}

/** An acquire of locks of several clients: one after the other, in the order in which all callers take theirs. */
export class Together {
    /** The operation's number. */
    #number = 0;
    readonly #order: readonly Lock[];
    readonly #until: number;
    /** The leases' numbers, by lock. */
    #held = new Map<Lock, number>();
    /** The acquire of the next one. */
    #next = 0;
    /** Whether the caller may refuse the leases. An operation that begins after the time limit is the last one. */
    #mayRestart = false;

    constructor(
        readonly port: Port,
        readonly locks: readonly Lock[],
        /** Takes a lock within so many ms. */
        readonly take: (rest: number) => Call,
        wait: number,
    ) {
        const places = new Map(locks.map((lock) => [lock, lock.place()]));
        this.#order = [...locks].sort((one, other) => bytewise(places.get(one) ?? "", places.get(other) ?? ""));
        this.#until = platform().clock() + wait;
    }

    /** Begins the operation, and returns its number. */
    begin(): number {
        this.#number = this.port.open(() => this.#giveUp());
        this.#mayRestart = platform().clock() < this.#until;
        this.#take();
        return this.#number;
    }

    #restart(): number {
        this.#giveBack();
        return this.begin();
    }

    #take(): void {
        const lock = this.#order[this.#held.size];
        if (lock === undefined) {
            this.#complete();
            return;
        }
        const rest = Math.max(0, this.#until - platform().clock());
        this.#next = lock.begin(this.take(rest), rest, (told) => this.#ended(lock, told));
    }

    #ended(lock: Lock, { kind, detail, said }: Told): void {
        if (kind === Kind.ACQUIRED) {
            this.#held.set(lock, this.port.add(lock.client.session, detail, lock.renewed));
            this.#take();
            return;
        }
        this.#giveBack();
        this.port.conclude(this.#number, kind === Kind.FAILED ? (said as Failure) : undefined);
    }

    #complete(): void {
        const leases = this.locks.map((lock) => this.#held.get(lock) as number);
        if (leases.every((lease) => this.port.isHeld(lease))) {
            this.port.grantTogether(this.#number, leases, this.#mayRestart ? () => this.#restart() : undefined);
        } else {
            // One was lost while we waited for another.
            this.#giveBack();
            this.#take();
        }
    }

    #giveBack(): void {
        for (const lease of this.#held.values()) {
            this.port.beginRelease(lease);
        }
        this.#held.clear();
    }

    #giveUp(): void {
        this.port.cancel(this.#next);
        this.#giveBack();
    }
}
