/** The entry point of the standby thread. `standby.ts` explains its purpose. */

import { parentPort, workerData } from "node:worker_threads";
import { Kind } from "./exports.js";
import { Instance } from "./instance.js";
import { setPlatform } from "./platform.js";
import { delayUntil, type EventSink, type ModuleEvent, Runner } from "./runner.js";
import { EXIT_CALL, type SharedClient } from "./session.js";
import { Mutex, PROGRAM, SharedState, STANDBY } from "./shared-state.js";
import type { StandbyCommand, StandbyReport, StandbyWorkerData } from "./standby.js";
import { clockOffset, system } from "./system.js";

const { port, closedFlag, bytes, programClockOffset } = workerData as StandbyWorkerData;
const clockSkew = programClockOffset - clockOffset();
setPlatform({ ...system, load: () => bytes, clock: () => system.clock() + clockSkew, standby: undefined });

const compiled = new WebAssembly.Module(bytes);
const NEVER = Number.POSITIVE_INFINITY;

const clients = new Map<number, StandbyClient>();
/** The IDs of the clients that still have to close before the process exits. */
const closing = new Set<number>();

/** A client as the standby thread sees it. */
class StandbyClient implements EventSink {
    readonly #runner: Runner;
    /** When the timer is due. */
    #checkAt = NEVER;
    #timer: NodeJS.Timeout | undefined;

    constructor(
        readonly id: number,
        { memory, mutex, state, client }: SharedClient,
    ) {
        const instance = new Instance(compiled, memory, new Mutex(mutex));
        this.#runner = new Runner(instance, new SharedState(state), STANDBY, system.dial, this);
        this.#runner.client = client;
    }

    scheduleCheck(at: number): void {
        // Reading the clock needs the mutex, which the caller may hold.
        queueMicrotask(() => {
            if (at < this.#checkAt) {
                const delay = this.#runner.query((_, now) => delayUntil(at, now), 0);
                clearTimeout(this.#timer);
                this.#checkAt = at;
                this.#timer = setTimeout(() => this.#check(), delay);
            }
        });
    }

    /** Takes the client over if the module's time for that has come, and schedules the next check. */
    #check(): void {
        this.#checkAt = NEVER;
        const isDue = this.#runner.query((wasm, now) => {
            const at = wasm.takeover_at();
            this.#runner.state.checkAt = at;
            this.scheduleCheck(at);
            return at <= now;
        }, false);
        if (isDue) {
            this.#runner.run((wasm, now) => wasm.wake(now), true, true);
        }
    }

    /** Gives up this thread's connections and timer, if the program's thread owns the client again. */
    yieldToProgram(): void {
        if (this.#runner.state.owner === PROGRAM) {
            this.#runner.yieldConnections();
        }
    }

    close(): void {
        this.#runner.run((wasm, now) => wasm.close_at_exit(EXIT_CALL, now), true, true);
    }

    forget(): void {
        clearTimeout(this.#timer);
        // No check that is being scheduled is earlier.
        this.#checkAt = -NEVER;
        this.#runner.disconnect();
    }

    handleEvents(events: ModuleEvent[]): void {
        this.#report({ id: this.id, events });
        if (events.some(({ kind, of }) => kind === Kind.DONE && of === EXIT_CALL)) {
            this.#markClosed();
        }
    }

    handleTakeover(): void {}

    handleTrap(trap: string): void {
        this.#report({ id: this.id, events: [], trap });
        this.#markClosed();
    }

    #report(report: StandbyReport): void {
        port.postMessage(report);
    }

    #markClosed(): void {
        if (closing.delete(this.id) && closing.size === 0) {
            Atomics.store(closedFlag, 0, 1);
            Atomics.notify(closedFlag, 0);
        }
    }
}

parentPort?.on("message", (command: StandbyCommand) => {
    if (command.kind === "close") {
        command.ids.forEach((id) => void closing.add(id));
        command.ids.forEach((id) => void clients.get(id)?.close());
        return;
    }
    let client = clients.get(command.id);
    if (command.kind === "standby") {
        client ??= new StandbyClient(command.id, command.client);
        clients.set(command.id, client);
        client.scheduleCheck(command.at);
    } else if (command.kind === "yield") {
        client?.yieldToProgram();
    } else {
        client?.forget();
        clients.delete(command.id);
    }
});
