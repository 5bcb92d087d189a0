/** Runs a client on this thread: calls the module, and does what it asks for. It opens connections, writes, and wakes it in time. */

import { type Control, PROGRAM } from "./control.js";
import { type Exports, Field, Kind } from "./exports.js";
import type { Instance } from "./instance.js";
import { platform } from "./platform.js";

/** Where a connection leads. */
export interface Where {
    host?: string;
    port?: number;
    /** A Unix socket instead. */
    path?: string;
    tls?: {
        server_name: string;
        min_version: "1.2" | "1.3";
        ca?: string;
        cert?: string;
        key?: string;
        accept_invalid?: boolean;
    };
}

/** Why a connection ended, or was never there. */
export const Why = {
    NETWORK: 0,
    NO_TLS: 1,
    UNKNOWN_CA: 2,
    OTHER_NAME: 3,
    OUT_OF_DATE: 4,
    BAD_CERTIFICATE: 5,
    NO_COMMON_VERSION: 6,
    CLIENT_CERTIFICATE: 7,
    OTHER: 9,
} as const;

/** What is heard of a connection. Nothing is, before the function that dials has returned. */
export interface Heard {
    opened(): void;
    received(bytes: Uint8Array): void;
    broken(why: number, text: string): void;
}

export interface Connection {
    /** Sends bytes, which nobody changes any more. */
    write(bytes: Uint8Array): void;
    /** Ends it. Nothing is heard of it any more. */
    close(): void;
}

export type Dial = (where: Where, heard: Heard) => Connection;

/** What a record tells the client's users, or its log. */
export interface Told {
    kind: number;
    of: number;
    number: number;
    detail: number;
    /** An error, or what was asked about. */
    said: unknown;
}

export interface Users {
    /** Keeps these events, and returns: their receivers may call the module again. */
    tell(told: Told[]): void;
    /** Another thread has run the client until now. */
    takenOver(): void;
    /** There was a bug in the module, and the client is at its end. */
    ended(text: string): void;
}

const LONGEST_TIMER = 2 ** 31 - 1;
/** After a change of threads, the old connections stay open for so many ms, unread. */
const OVERLAP = 1000;

const { setTimeout, clearTimeout } = globalThis;

export class Runner {
    readonly #connections = new Map<number, Connection>();
    #timer: NodeJS.Timeout | undefined;
    #wakeAt = Number.POSITIVE_INFINITY;
    /** How many times it has written. */
    writes = 0;

    /** @param thread Which of the two threads this is. */
    constructor(
        readonly instance: Instance,
        readonly control: Control,
        readonly thread: number,
        readonly dial: Dial,
        readonly users: Users,
    ) {}

    /** Calls the module, which changes nothing, whichever thread runs it. */
    look<T>(call: (calls: Exports, now: number) => T, otherwise: T): T {
        this.control.enter();
        try {
            return this.control.ended ? otherwise : call(this.instance.calls, this.instance.now());
        } catch (error) {
            this.#fail(error);
            return otherwise;
        } finally {
            this.control.leave();
        }
    }

    /**
     * Calls the module.
     *
     * @param turn Whether to do now what follows from it, and not in a later call.
     * @param takes Whether to take the client over, if the other thread runs it.
     */
    run(call: (calls: Exports, now: number) => void, turn = true, takes = this.thread === PROGRAM): void {
        this.control.enter();
        try {
            if (this.control.ended) {
                return;
            }
            const now = this.instance.now();
            if (this.control.runs !== this.thread) {
                if (!takes) {
                    this.giveWay();
                    return;
                }
                this.#takeOver(now);
            }
            call(this.instance.calls, now);
            if (turn) {
                this.#turn(now);
            }
        } catch (error) {
            this.#fail(error);
        } finally {
            this.control.leave();
        }
    }

    /** As `run`, for what happened to a connection, if it is one yet. */
    #happened(connection: number, call: (calls: Exports, now: number) => void): void {
        if (this.#connections.has(connection)) {
            this.run((calls, now) => {
                // It may have been taken over, and ended with that.
                if (this.#connections.has(connection)) {
                    call(calls, now);
                }
            });
        }
    }

    /** The other thread has the connections, and does not go on with them. */
    #takeOver(now: number): void {
        this.giveWay();
        this.control.runs = this.thread;
        const why = this.instance.putText("the thread that had the connection was blocked");
        for (const connection of [...this.control.open]) {
            this.control.closed(connection);
            this.instance.calls.broken(connection, Why.NETWORK, why, now);
        }
        this.users.takenOver();
    }

    /**
     * As `drop`, but the connections are closed only when new ones have had time to subscribe: the server passes over a waiter whose
     * client has no subscription.
     */
    giveWay(): void {
        const old = [...this.#connections.values()];
        this.#connections.clear();
        this.drop();
        if (old.length > 0) {
            const close = () => old.forEach((connection) => void connection.close());
            platform().apart(() => setTimeout(close, OVERLAP).unref?.());
        }
    }

    /** Ends what this thread has of the client. */
    drop(): void {
        for (const connection of this.#connections.values()) {
            connection.close();
        }
        this.#connections.clear();
        this.#wakeAt = Number.POSITIVE_INFINITY;
        clearTimeout(this.#timer);
    }

    #turn(now: number): void {
        const { instance } = this;
        const told: Told[] = [];
        const turn = instance.calls.turn();
        let view = instance.record(turn);
        const wakeAt = view.getFloat64(turn, true);
        let at = view.getUint32(turn + 8, true);
        const end = at + view.getUint32(turn + 12, true) * Field.SIZE;
        for (; at < end; at += Field.SIZE) {
            view = instance.record(at);
            const kind = view.getUint32(at + Field.KIND, true);
            const of = view.getUint32(at + Field.OF, true);
            const text = view.getUint32(at + Field.TEXT, true);
            const length = view.getUint32(at + Field.LENGTH, true);
            switch (kind) {
                case Kind.WRITE:
                    this.writes += 1;
                    this.#connections.get(of)?.write(instance.copy(text, length));
                    break;
                case Kind.CONNECT:
                    this.#connect(of, JSON.parse(instance.text(text, length)));
                    break;
                case Kind.CLOSE:
                    this.control.closed(of);
                    this.#connections.get(of)?.close();
                    this.#connections.delete(of);
                    break;
                default:
                    told.push({
                        kind,
                        of,
                        number: view.getFloat64(at + Field.NUMBER, true),
                        detail: view.getUint32(at + Field.DETAIL, true),
                        said: this.#said(kind, at, text, length),
                    });
            }
        }
        this.control.wakeAt = wakeAt;
        if (wakeAt < this.#wakeAt) {
            this.#sleep(wakeAt, now);
        }
        if (told.length > 0) {
            this.users.tell(told);
        }
    }

    #said(kind: number, at: number, text: number, length: number): unknown {
        if (kind === Kind.FAILED) {
            return this.instance.failure(at);
        }
        return length === 0 ? undefined : JSON.parse(this.instance.text(text, length));
    }

    #connect(number: number, where: Where): void {
        this.control.opened(number);
        const heard: Heard = {
            opened: () => this.#happened(number, (calls, now) => calls.connected(number, now)),
            received: (bytes) =>
                this.#happened(number, (calls, now) => calls.received(number, this.instance.put(bytes), now)),
            broken: (why, text) =>
                this.#happened(number, (calls, now) => {
                    this.control.closed(number);
                    this.#connections.delete(number);
                    calls.broken(number, why, this.instance.putText(text), now);
                }),
        };
        const connection = platform().apart(() => this.#dial(where, heard));
        this.#connections.set(number, connection);
    }

    /** A key that can't be read, for one, is an error at once, and no bug of the module. */
    #dial(where: Where, heard: Heard): Connection {
        try {
            return this.dial(where, heard);
        } catch (error) {
            const text = error instanceof Error ? error.message : String(error);
            queueMicrotask(() => heard.broken(where.tls ? Why.OTHER : Why.NETWORK, text));
            return { write: () => undefined, close: () => undefined };
        }
    }

    #sleep(wakeAt: number, now: number): void {
        clearTimeout(this.#timer);
        this.#wakeAt = wakeAt;
        const pause = Math.min(Math.max(0, Math.ceil(wakeAt - now)), LONGEST_TIMER);
        const wake = () => {
            this.#wakeAt = Number.POSITIVE_INFINITY;
            this.run((calls, now) => calls.wake(now));
        };
        this.#timer = platform().apart(() => setTimeout(wake, pause));
        // Only what is awaited keeps the process.
        this.#timer.unref?.();
    }

    /** No call comes back any more, of any thread. */
    #fail(error: unknown): void {
        this.control.end();
        this.drop();
        const text = this.instance.panic ?? String(error);
        queueMicrotask(() => this.users.ended(text));
    }
}
