/**
 * Keeps leases and queue positions alive while the program's thread is blocked: a second thread, the standby, then runs the client.
 * The program's thread takes the client back with its next call.
 *
 * A blocked loop sends nothing to the server, so a call can time out. Some unfinished calls, such as `forceRelease`, fail when
 * the worker thread takes over. The server might still have carried out such a call. `connect`, `inspect` and `list` are
 * retried instead of failing.
 */

import { MessageChannel, type MessagePort, receiveMessageOnPort, Worker } from "node:worker_threads";
import { queueMicrotask } from "../base/globals.js";
import { STANDBY_THREAD_SOURCE } from "./embedded.js";
import { Kind } from "./exports.js";
import { load } from "./module.js";
import type { Standby } from "./platform.js";
import type { ModuleEvent } from "./runner.js";
import type { Session, SharedClient } from "./session.js";
import { clockOffset, system } from "./system.js";

/** A message from the program's thread to the standby thread. */
export type StandbyCommand =
    /** Look at this client at the time `at`, or earlier. */
    | { readonly kind: "standby"; readonly id: number; readonly client: SharedClient; readonly at: number }
    /** The program's thread has taken the client back. */
    | { readonly kind: "yield"; readonly id: number }
    | { readonly kind: "forget"; readonly id: number }
    /** Close these clients, then set `StandbyWorkerData.closedFlag`. */
    | { readonly kind: "close"; readonly ids: number[] };

/** A message from the standby thread: a client's events, or the text of the trap that ended the client. */
export interface StandbyReport {
    readonly id: number;
    readonly events: ModuleEvent[];
    readonly trap?: string;
}

/** The `workerData` of the standby thread. */
export interface StandbyWorkerData {
    readonly port: MessagePort;
    /** Set to 1 once the standby has closed all clients at the exit of the process. */
    readonly closedFlag: Int32Array;
    /** The module, rewritten to use memory that another thread has initialized. */
    readonly bytes: Uint8Array;
    /** The result of `clockOffset` on the program's thread. */
    readonly programClockOffset: number;
}

/** The longest time in ms that the exit of the process waits for the server. */
const EXIT_TIMEOUT_MS = 1200;
/** The module's log level for warnings. */
const WARN = 2;

/** The program's side of the standby. It starts the standby thread on first use. */
export class ThreadStandby implements Standby {
    readonly #closedFlag = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
    /** The IDs of the clients that were announced to the standby thread. */
    readonly #ids = new Map<Session, number>();
    readonly #sessions = new Map<number, Session>();
    #lastId = 0;
    #worker: Worker | undefined;
    #port: MessagePort | undefined;

    prepare(): void {
        // In Deno, starting a thread blocks the program for 100 ms, which the first lease would lose.
        if (process.versions.deno !== undefined) {
            this.#worker ??= system.runDetached(() => this.#start());
        }
    }

    scheduleCheck(session: Session, at: number): void {
        const id = this.#ids.get(session) ?? this.#add(session);
        try {
            this.#send({ kind: "standby", id, client: session.shared as SharedClient, at });
        } catch (error) {
            // The runtime may forbid threads. The caller would take that for a trap of the module.
            this.#warn(error as Error);
            this.#ids.delete(session);
            this.#sessions.delete(id);
        }
    }

    #add(session: Session): number {
        this.#lastId += 1;
        this.#ids.set(session, this.#lastId);
        this.#sessions.set(this.#lastId, session);
        return this.#lastId;
    }

    #send(command: StandbyCommand): void {
        this.#worker ??= system.runDetached(() => this.#start());
        this.#worker.postMessage(command);
    }

    #start(): Worker {
        const { port1, port2 } = new MessageChannel();
        const [bytes, programClockOffset] = [load().standbyBytes as Uint8Array, clockOffset()];
        const workerData: StandbyWorkerData = { port: port2, closedFlag: this.#closedFlag, bytes, programClockOffset };
        // By default Node opens the program's stdout and stderr for a worker, which makes a pipe non-blocking. The program's own
        // `fs.writeSync` could then be cut short.
        const output = { stdout: true, stderr: true };
        const options = { workerData, transferList: [port2], execArgv: [], name: "fencelock", ...output };
        const worker = new Worker(STANDBY_THREAD_SOURCE, { ...options, eval: true });
        worker.on("error", (error) => this.#warn(error));
        port1.on("message", (report: StandbyReport) => this.#handleReport(report));
        // Neither the port nor the worker may keep the process alive.
        port1.unref();
        worker.unref();
        this.#port = port1;
        return worker;
    }

    #warn(error: unknown): void {
        const message = `leases are lost while the program blocks its event loop: the thread that renews them then has ended by ${error}`;
        const [session] = this.#sessions.values();
        session?.handleEvents([{ kind: Kind.LOG, of: 0, number: 0, detail: WARN, payload: { message, fields: [] } }]);
    }

    #handleReport({ id, events, trap }: StandbyReport): void {
        const session = this.#sessions.get(id);
        session?.handleEvents(events);
        if (trap !== undefined) {
            // Another client of the same instance may be running, and its mutex is not reentrant.
            queueMicrotask(() => session?.handleTrap(trap));
        }
    }

    handleTakeover(session: Session): void {
        for (let next = this.#receiveReport(); next !== undefined; next = this.#receiveReport()) {
            this.#handleReport(next.message);
        }
        const id = this.#ids.get(session);
        if (id !== undefined) {
            this.#send({ kind: "yield", id });
        }
    }

    #receiveReport(): { message: StandbyReport } | undefined {
        return this.#port && receiveMessageOnPort(this.#port);
    }

    forget(session: Session): void {
        const id = this.#ids.get(session);
        if (id !== undefined) {
            this.#ids.delete(session);
            this.#sessions.delete(id);
            this.#send({ kind: "forget", id });
        }
    }

    closeAtExit(sessions: readonly Session[]): void {
        const ids = sessions.flatMap((session) => this.#ids.get(session) ?? []);
        if (ids.length > 0) {
            this.#send({ kind: "close", ids });
            Atomics.wait(this.#closedFlag, 0, 0, EXIT_TIMEOUT_MS);
        }
    }
}
