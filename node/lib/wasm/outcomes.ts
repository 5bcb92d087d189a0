/** Queues the events of this thread's clients, and delivers them as outcomes in the native module's format: mostly numbers. */

import { queueMicrotask } from "../base/globals.js";
import type * as Native from "../native.js";
import { Kind } from "./exports.js";
import type { ModuleEvent } from "./runner.js";
import type { Session } from "./session.js";

const LEVELS = ["", "error", "warn", "info", "debug", "trace"];
const NUMBERS_PER_OUTCOME = 5;

export class Outcomes {
    #events: [Session, ModuleEvent[]][] = [];
    /** The grants among those events that are still to be handled, by their operations. */
    readonly #grants = new Map<number, ModuleEvent>();
    /** Five numbers per outcome: the operation, 1 if a lease was granted, the lease, its fencing token, and the ms that it waited. */
    #numbers: number[] = [];
    #nonNumericOutcomes: [number: number, failed: boolean, outcome: unknown][] = [];
    #isScheduled = false;

    constructor(
        readonly numbers: Float64Array,
        readonly deliver: (count: number, others: unknown[] | null) => void,
        /** Turns an event of the module into an outcome, by calling `addGrant`, `addDone` or `add`. */
        readonly handleEvent: (session: Session, event: ModuleEvent) => void,
    ) {}

    /** Delivers in a microtask, so that a caller can start waiting first, even if its operation completed at once. */
    #scheduleDelivery(): void {
        if (!this.#isScheduled) {
            this.#isScheduled = true;
            queueMicrotask(() => this.#processEvents());
        }
    }

    addEvents(session: Session, events: ModuleEvent[]): void {
        this.#events.push([session, events]);
        for (const event of events) {
            if (event.kind === Kind.ACQUIRED) {
                this.#grants.set(event.of, event);
            }
        }
        this.#scheduleDelivery();
    }

    /** Handles the grant of this operation now, if one is queued. */
    handleGrant(session: Session, number: number): void {
        const grant = this.#grants.get(number);
        if (grant !== undefined) {
            this.#grants.delete(number);
            this.handleEvent(session, grant);
        }
    }

    addGrant(number: number, lease: number, fence: number, waited: number): void {
        this.#numbers.push(number, 1, lease, fence, waited);
        this.#scheduleDelivery();
    }

    addDone(number: number): void {
        this.#numbers.push(number, 0, 0, 0, 0);
        this.#scheduleDelivery();
    }

    add(number: number, failed: boolean, outcome: unknown): void {
        this.#nonNumericOutcomes.push([number, failed, outcome]);
        this.#scheduleDelivery();
    }

    #processEvents(): void {
        // Handling an event may call the module, and so queue more events.
        for (let next = this.#events.shift(); next !== undefined; next = this.#events.shift()) {
            const [session, events] = next;
            for (const event of events) {
                if (event.kind === Kind.LOG) {
                    const record = { ...(event.payload as Native.RecordParts), level: LEVELS[event.detail] };
                    this.#nonNumericOutcomes.push([0, false, record]);
                } else if (event.kind === Kind.ACQUIRED) {
                    this.handleGrant(session, event.of);
                } else {
                    this.handleEvent(session, event);
                }
            }
        }
        this.#isScheduled = false;
        this.#flush();
    }

    #flush(): void {
        const [numbers, others] = [this.#numbers, this.#nonNumericOutcomes];
        this.#numbers = [];
        this.#nonNumericOutcomes = [];
        const capacity = this.numbers.length;
        for (let at = 0; at < numbers.length; at += capacity) {
            const batch = numbers.length <= capacity ? numbers : numbers.slice(at, at + capacity);
            this.numbers.set(batch);
            this.deliver(batch.length / NUMBERS_PER_OUTCOME, null);
        }
        if (others.length > 0) {
            this.deliver(0, others);
        }
    }
}
