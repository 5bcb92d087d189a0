/** The guard's thread: see `guard.ts`. */

import { parentPort, workerData } from "node:worker_threads";
import { Control, GUARD, PROGRAM } from "./control.js";
import { Kind } from "./exports.js";
import type { Beginning, Order, Report } from "./guard.js";
import { Instance } from "./instance.js";
import { usePlatform } from "./platform.js";
import { Runner, type Told, type Users } from "./runner.js";
import { LAST_CALL, type Shared } from "./session.js";
import { clockOfThread, system } from "./system.js";

const { port, ended, bytes, clock } = workerData as Beginning;
const ahead = clock - clockOfThread();
usePlatform({ ...system, clock: () => system.clock() + ahead, guard: undefined });

const compiled = new WebAssembly.Module(bytes);
/** A program's thread that comes this part of a TTL too late is blocked. */
const LATE = 1 / 20;
const NEVER = Number.POSITIVE_INFINITY;

const clients = new Map<number, Guarded>();
/** Those that are to be closed before the process ends. */
const ending = new Set<number>();

class Guarded implements Users {
    readonly #runner: Runner;
    /** The shortest time for which its leases last. */
    #ttl = NEVER;
    #timer: NodeJS.Timeout | undefined;

    constructor(
        readonly id: number,
        { memory, control }: Shared,
    ) {
        this.#runner = new Runner(new Instance(compiled, memory), new Control(control), GUARD, system.dial, this);
    }

    guard(ttl: number): void {
        this.#ttl = Math.min(this.#ttl, ttl);
        this.#look();
    }

    /** Runs the client if its leases or its places in queues are in danger, and the program's thread does nothing about it. */
    #look(): void {
        clearTimeout(this.#timer);
        const { control, instance } = this.#runner;
        const next = this.#runner.look((calls) => {
            const danger = calls.danger();
            control.guarded = danger !== NEVER;
            return Math.max(danger, control.wakeAt) + this.#ttl * LATE - instance.now();
        }, NEVER);
        if (next === NEVER) {
            this.#ttl = NEVER;
            return;
        }
        if (next <= 0 && control.runs === PROGRAM) {
            this.#runner.run((calls, now) => calls.wake(now), true, true);
        }
        // No order announces a new lease or wait that is as short as an earlier one.
        const pause = Math.min(Math.max(next, this.#ttl * LATE), this.#ttl / 2);
        this.#timer = setTimeout(() => this.#look(), pause);
    }

    /** Ends what this thread has of it. */
    rest(): void {
        if (this.#runner.control.runs === PROGRAM) {
            this.#runner.giveWay();
        }
    }

    close(): void {
        this.#runner.run((calls, now) => calls.close(LAST_CALL, 0, now), true, true);
    }

    forget(): void {
        clearTimeout(this.#timer);
        this.#runner.drop();
    }

    tell(told: Told[]): void {
        this.#report({ id: this.id, told });
        if (told.some(({ kind, of }) => kind === Kind.DONE && of === LAST_CALL)) {
            this.#isClosed();
        }
    }

    takenOver(): void {}

    ended(bug: string): void {
        this.#report({ id: this.id, told: [], bug });
        this.#isClosed();
    }

    #report(report: Report): void {
        port.postMessage(report);
    }

    #isClosed(): void {
        if (ending.delete(this.id) && ending.size === 0) {
            Atomics.store(ended, 0, 1);
            Atomics.notify(ended, 0);
        }
    }
}

parentPort?.on("message", (order: Order) => {
    if (order.kind === "end") {
        order.ids.forEach((id) => void ending.add(id));
        order.ids.forEach((id) => void clients.get(id)?.close());
        return;
    }
    let client = clients.get(order.id);
    if (order.kind === "guard") {
        client ??= new Guarded(order.id, order.client);
        clients.set(order.id, client);
        client.guard(order.ttl);
    } else if (order.kind === "rest") {
        client?.rest();
    } else {
        client?.forget();
        clients.delete(order.id);
    }
});
