/**
 * Keeps the leases and waits of a program whose thread is blocked: a second thread runs the client then. The program's thread takes it
 * back with its next call.
 */

import { join } from "node:path";
import { MessageChannel, type MessagePort, receiveMessageOnPort, Worker } from "node:worker_threads";
import { Kind } from "./exports.js";
import { load } from "./module.js";
import type { Guard } from "./platform.js";
import type { Told } from "./runner.js";
import type { Session, Shared } from "./session.js";
import { clockOfThread, system } from "./system.js";

/** What the program's thread tells the guard. */
export type Order =
    /** Look after the leases and waits of this client, which last for so many ms without it. */
    | { readonly kind: "guard"; readonly id: number; readonly client: Shared; readonly ttl: number }
    /** The program's thread runs it again. */
    | { readonly kind: "rest"; readonly id: number }
    | { readonly kind: "forget"; readonly id: number }
    /** Close these clients, and say so in `Beginning.ended`. */
    | { readonly kind: "end"; readonly ids: number[] };

/** What a client has told the guard, or the bug that ended it. */
export interface Report {
    readonly id: number;
    readonly told: Told[];
    readonly bug?: string;
}

export interface Beginning {
    readonly port: MessagePort;
    /** 1 once all clients are closed at the end of the process. */
    readonly ended: Int32Array;
    /** The module for a thread that shares its memory. */
    readonly bytes: Uint8Array;
    /** The program's clock less the time of the day, in ms. */
    readonly clock: number;
}

/** The end of the process waits for the server for so many ms at most. */
const END_TIME = 1200;
/** How grave a warning is. */
const WARN = 2;

/** A client that the guard knows. */
interface Known {
    readonly id: number;
    /** The shortest time for which its leases last, as far as the guard knows. */
    ttl: number;
}

export class ThreadGuard implements Guard {
    readonly #ended = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
    readonly #known = new Map<Session, Known>();
    readonly #sessions = new Map<number, Session>();
    #last = 0;
    #worker: Worker | undefined;
    #port: MessagePort | undefined;

    prepare(): void {
        // There a new thread keeps the program's waiting for 100 ms, which would be missing in the first lease.
        if (process.versions.deno !== undefined) {
            this.#worker ??= system.apart(() => this.#start());
        }
    }

    expect(session: Session, ttl: number): void {
        const { control } = session.runner;
        const known = this.#known.get(session) ?? this.#add(session);
        if (!control.guarded || ttl < known.ttl) {
            known.ttl = control.guarded ? Math.min(ttl, known.ttl) : ttl;
            control.guarded = true;
            this.#order({ kind: "guard", id: known.id, client: session.shared as Shared, ttl });
        }
    }

    #add(session: Session): Known {
        this.#last += 1;
        const known = { id: this.#last, ttl: Number.POSITIVE_INFINITY };
        this.#known.set(session, known);
        this.#sessions.set(known.id, session);
        return known;
    }

    #order(order: Order): void {
        this.#worker ??= system.apart(() => this.#start());
        this.#worker.postMessage(order);
    }

    #start(): Worker {
        const { port1, port2 } = new MessageChannel();
        const [bytes, clock] = [load().other as Uint8Array, clockOfThread()];
        const beginning: Beginning = { port: port2, ended: this.#ended, bytes, clock };
        // Node would open the program's own output for the thread, and a pipe that it opens never blocks: writes by
        // `fs.writeSync` could then lose their end.
        const output = { stdout: true, stderr: true };
        const options = { workerData: beginning, transferList: [port2], execArgv: [], name: "fencelock", ...output };
        const worker = new Worker(join(__dirname, "guard-thread.js"), options);
        worker.on("error", (error) => this.#warn(error));
        port1.on("message", (report: Report) => this.#hear(report));
        // Neither keeps the process.
        port1.unref();
        worker.unref();
        this.#port = port1;
        return worker;
    }

    #warn(error: Error): void {
        const message = `leases are lost while the program blocks its event loop: the thread that renews them then has ended by ${error}`;
        const [session] = this.#sessions.values();
        session?.tell([{ kind: Kind.LOG, of: 0, number: 0, detail: WARN, said: { message, fields: [] } }]);
    }

    #hear({ id, told, bug }: Report): void {
        const session = this.#sessions.get(id);
        session?.tell(told);
        if (bug !== undefined) {
            session?.ended(bug);
        }
    }

    takenOver(session: Session): void {
        for (let next = this.#next(); next !== undefined; next = this.#next()) {
            this.#hear(next.message);
        }
        const known = this.#known.get(session);
        if (known !== undefined) {
            this.#order({ kind: "rest", id: known.id });
        }
    }

    #next(): { message: Report } | undefined {
        return this.#port && receiveMessageOnPort(this.#port);
    }

    forget(session: Session): void {
        const known = this.#known.get(session);
        if (known !== undefined) {
            this.#known.delete(session);
            this.#sessions.delete(known.id);
            this.#order({ kind: "forget", id: known.id });
        }
    }

    end(sessions: readonly Session[]): void {
        const ids = sessions.flatMap((session) => this.#known.get(session)?.id ?? []);
        if (ids.length > 0) {
            this.#order({ kind: "end", ids });
            Atomics.wait(this.#ended, 0, 0, END_TIME);
        }
    }
}
