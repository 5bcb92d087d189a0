/** Drives a client on one thread: calls the module, opens its connections, writes its bytes, and wakes it at its timeout. */

import { clearTimeout, queueMicrotask, setTimeout, TextEncoder } from "../base/globals.js";
import type { Failure } from "../native.js";
import { CLOSE_BY_RESET, CREDENTIALS_FAILED, type Exports, Field, Kind, Output } from "./exports.js";
import { concatBytes, type Instance, messageOf } from "./instance.js";
import { platform } from "./platform.js";
import { PROGRAM, type SharedState, STANDBY } from "./shared-state.js";

/** The server to connect to, from a `CONNECT` record. */
export interface Address {
    host?: string;
    port?: number;
    /** The path of a Unix socket, in place of host and port. */
    path?: string;
    /** How many of the host's addresses to try last, as they have just answered in another protocol. */
    skip?: number;
    /** Whether to send a keepalive probe, or begin a further TCP handshake, about each second. */
    probes_often?: boolean;
    tls?: TlsSettings;
}

/** The TLS settings of a connection. bindings/wasm/README.md describes the fields. */
export interface TlsSettings {
    server_name: string;
    verify: "full" | "chain" | "none";
    min_version: "1.2" | "1.3";
    max_version?: "1.2" | "1.3";
    ca?: string;
    cert?: string;
    key?: string;
    alpn?: string;
    no_sni?: boolean;
}

/** Why a connection ended or could not be opened, as the export `broken` takes it. */
export const Cause = {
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

/** Receives the events of a connection. No method is called before `Dial` has returned. */
export interface ConnectionHandler {
    onOpen(): void;
    /** The handshake of `startTls` is complete. An argument that the runtime does not reveal is empty. */
    onTlsStarted(certificate: Uint8Array, alpn: string): void;
    onData(bytes: Uint8Array): void;
    onBroken(cause: number, text: string): void;
}

export interface Connection {
    /** Sends bytes. The caller does not change them afterwards, so they need not be copied. */
    write(bytes: Uint8Array): void;
    /** Starts a TLS handshake on the open connection; missing in edge workers, whose Redis-only module does not need it. */
    startTls?(tls: TlsSettings): void;
    /** Closes the connection. The runner ignores its later events. */
    close(): void;
    /** Like `close`, but discards the bytes that the server has not received; missing in edge workers, which can't. */
    reset?(): void;
}

/** Ends a connection whose requests were given up. After a normal close, a late acquire could take its lock for nobody. */
function abandon(connection: Connection | undefined): void {
    if (connection?.reset) {
        connection.reset();
    } else {
        connection?.close();
    }
}

export type Dial = (address: Address, handler: ConnectionHandler) => Connection;

/** A decoded record that is not about a connection: an outcome, a loss, a log line, a wake-up or a request for credentials. */
export interface ModuleEvent {
    kind: number;
    /** The number of the call, lease or client that the record is about. */
    of: number;
    /** The meaning of this field and of `detail` depends on the kind: see "Records" in bindings/wasm/README.md. */
    number: number;
    detail: number;
    /** The decoded error of a `FAILED` record, or the parsed JSON of another one. */
    payload: unknown;
}

/** Receives what a runner reports. */
export interface EventSink {
    /** Called with the mutex held, so it must only queue the events: their receivers may call the module again. */
    handleEvents(events: ModuleEvent[]): void;
    /** Called with the mutex held if the standby has to look at the client earlier than it has planned. */
    scheduleCheck(at: number): void;
    /** Called when this thread has taken the client over from the other one. */
    handleTakeover(): void;
    /** Called after the module has trapped, which ends the client. */
    handleTrap(text: string): void;
}

const MAX_TIMER_MS = 2 ** 31 - 1;
/** A thread whose timer is overdue by this many ms has been blocked. */
const BLOCKED_MS = 20;
/** How many ms the old connections stay open, unread, after the other thread has taken the client over. */
const OVERLAP_MS = 1000;

/** No runtime reveals whether a server has asked for the client's certificate. */
const SENT_UNKNOWN = -1;

/** Returns the delay in ms of a timer that is due at this time. */
export const delayUntil = (at: number, now: number): number => Math.min(Math.max(0, Math.ceil(at - now)), MAX_TIMER_MS);

export class Runner {
    readonly #connections = new Map<number, Connection>();
    #timer: NodeJS.Timeout | undefined;
    #wakeAt = Number.POSITIVE_INFINITY;
    /** If the timer has not fired by then, this thread has been blocked. */
    #blockedAt = Number.POSITIVE_INFINITY;
    /** How many `WRITE` records this runner has handled. */
    writeCount = 0;
    /** The client's number in the instance; 0 until the client is created. */
    client = 0;

    /** @param thread `PROGRAM` or `STANDBY`. */
    constructor(
        readonly instance: Instance,
        readonly state: SharedState,
        readonly thread: number,
        readonly dial: Dial,
        readonly sink: EventSink,
    ) {}

    /** Makes a call that produces no records, whichever thread owns the client. Returns `fallback` if the module has trapped. */
    query<T>(call: (wasm: Exports, now: number) => T, fallback: T): T {
        this.instance.mutex.enter();
        try {
            if (this.state.hasTrapped) {
                return fallback;
            }
            this.instance.wasm.select(this.client);
            return call(this.instance.wasm, this.instance.now());
        } catch (error) {
            this.#handleTrap(error);
            return fallback;
        } finally {
            this.instance.mutex.leave();
        }
    }

    /**
     * Makes a call that may produce records.
     *
     * @param handlesOutput Whether to handle those records now, rather than in a later call.
     * @param mayTakeOver Whether to take the client over if the other thread owns it. Otherwise the call is skipped.
     */
    run(call: (wasm: Exports, now: number) => void, handlesOutput = true, mayTakeOver = this.thread === PROGRAM): void {
        this.instance.mutex.enter();
        try {
            if (this.state.hasTrapped) {
                return;
            }
            this.instance.wasm.select(this.client);
            const now = this.instance.now();
            if (this.state.owner !== this.thread) {
                if (!mayTakeOver) {
                    this.yieldConnections();
                    return;
                }
                this.#takeOver(now);
            } else if (now > this.#blockedAt) {
                this.#blockedAt = now + BLOCKED_MS;
                this.instance.wasm.catch_up(now);
            }
            call(this.instance.wasm, now);
            if (handlesOutput) {
                this.#handleOutput(now);
            }
        } catch (error) {
            this.#handleTrap(error);
        } finally {
            this.instance.mutex.leave();
        }
    }

    /** Passes a connection's event to the module, unless this runner has given up the connection. */
    #handleConnectionEvent(connection: number, call: (wasm: Exports, now: number) => void): void {
        if (this.#connections.has(connection)) {
            this.run((wasm, now) => {
                // `run` may just have taken the client back, which gives up all earlier connections.
                if (this.#connections.has(connection)) {
                    call(wasm, now);
                }
            });
        }
    }

    /** Makes this thread the owner. Sockets can't move between threads, so the module's connections are reported as broken. */
    #takeOver(now: number): void {
        this.yieldConnections();
        this.state.owner = this.thread;
        this.instance.wasm.take_over();
        const reason = this.instance.putText("the thread that had the connection was blocked");
        for (const connection of [...this.state.connections]) {
            this.state.removeConnection(connection);
            this.instance.wasm.broken(connection, Cause.NETWORK, reason, now);
        }
        this.sink.handleTakeover();
    }

    /**
     * Like `disconnect`, but closes the connections only after the new owner has had time to subscribe: the server skips a waiter
     * whose client has no subscription.
     */
    yieldConnections(): void {
        const old = [...this.#connections.values()];
        this.#connections.clear();
        this.disconnect();
        if (old.length > 0) {
            const close = () => old.forEach(abandon);
            platform().runDetached(() => setTimeout(close, OVERLAP_MS).unref?.());
        }
    }

    /** Resets this thread's connections, and stops its timer. */
    disconnect(): void {
        for (const connection of this.#connections.values()) {
            abandon(connection);
        }
        this.#connections.clear();
        this.#stopTimer();
    }

    #stopTimer(): void {
        this.#wakeAt = Number.POSITIVE_INFINITY;
        this.#blockedAt = Number.POSITIVE_INFINITY;
        clearTimeout(this.#timer);
    }

    #handleOutput(now: number): void {
        const { instance } = this;
        const events: ModuleEvent[] = [];
        const output = instance.wasm.take_records();
        let view = instance.viewRecord(output);
        const wakeAt = view.getFloat64(output + Output.WAKE_AT, true);
        const takeoverAt = view.getFloat64(output + Output.TAKEOVER_AT, true);
        let at = view.getUint32(output + Output.RECORDS, true);
        const end = at + view.getUint32(output + Output.COUNT, true) * Field.SIZE;
        for (; at < end; at += Field.SIZE) {
            view = instance.viewRecord(at);
            const kind = view.getUint32(at + Field.KIND, true);
            const of = view.getUint32(at + Field.OF, true);
            const text = view.getUint32(at + Field.TEXT, true);
            const length = view.getUint32(at + Field.LENGTH, true);
            switch (kind) {
                case Kind.WRITE:
                    this.writeCount += 1;
                    this.#connections.get(of)?.write(instance.copy(text, length));
                    break;
                case Kind.CONNECT:
                    this.#connect(of, JSON.parse(instance.text(text, length)));
                    break;
                case Kind.START_TLS:
                    this.#startTls(of, JSON.parse(instance.text(text, length)));
                    break;
                case Kind.CLOSE: {
                    const connection = this.#connections.get(of);
                    this.state.removeConnection(of);
                    this.#connections.delete(of);
                    if (view.getUint32(at + Field.DETAIL, true) === CLOSE_BY_RESET) {
                        abandon(connection);
                    } else {
                        connection?.close();
                    }
                    break;
                }
                case Kind.HOLDER: {
                    // This record directly follows the `FAILED` record of its call.
                    const failure = events.at(-1)?.payload as Failure;
                    failure.holder = JSON.parse(instance.text(text, length));
                    break;
                }
                default:
                    events.push({
                        kind,
                        of,
                        number: view.getFloat64(at + Field.NUMBER, true),
                        detail: view.getUint32(at + Field.DETAIL, true),
                        payload: this.#readPayload(kind, at, text, length),
                    });
            }
        }
        if (takeoverAt < this.state.checkAt) {
            this.state.checkAt = takeoverAt;
            this.sink.scheduleCheck(takeoverAt);
        }
        if (wakeAt < this.#wakeAt) {
            this.#setTimer(wakeAt, now);
        }
        if (events.length > 0) {
            this.#dispatch(events, now);
        }
    }

    /**
     * Passes events to the sink. The standby can't call the program's credentials function, so it reports a failure, and the module uses
     * the last credentials. It does so before it gives up the mutex: after a takeover, the request would stay unanswered.
     */
    #dispatch(events: ModuleEvent[], now: number): void {
        const requests = this.thread === STANDBY ? events.filter(({ kind }) => kind === Kind.CREDENTIALS) : undefined;
        if (!requests?.length) {
            this.sink.handleEvents(events);
            return;
        }
        this.sink.handleEvents(events.filter(({ kind }) => kind !== Kind.CREDENTIALS));
        const reason = this.instance.putText("it can't be called while the program blocks its event loop");
        for (const { of } of requests) {
            this.instance.wasm.credentials(of, CREDENTIALS_FAILED, reason, now);
        }
        this.#handleOutput(now);
    }

    #readPayload(kind: number, at: number, text: number, length: number): unknown {
        if (kind === Kind.FAILED) {
            return this.instance.readFailure(at);
        }
        return length === 0 ? undefined : JSON.parse(this.instance.text(text, length));
    }

    #connect(number: number, address: Address): void {
        this.state.addConnection(number);
        const handler: ConnectionHandler = {
            onOpen: () => this.#handleConnectionEvent(number, (wasm, now) => wasm.connected(number, now)),
            onTlsStarted: (certificate, alpn) =>
                this.#handleConnectionEvent(number, (wasm, now) => {
                    const length = this.instance.put(concatBytes([certificate, new TextEncoder().encode(alpn)]));
                    wasm.tls_started(number, certificate.length, length - certificate.length, SENT_UNKNOWN, now);
                }),
            onData: (bytes) =>
                this.#handleConnectionEvent(number, (wasm, now) =>
                    wasm.received(number, this.instance.put(bytes), now),
                ),
            onBroken: (cause, text) =>
                this.#handleConnectionEvent(number, (wasm, now) => {
                    this.state.removeConnection(number);
                    this.#connections.delete(number);
                    wasm.broken(number, cause, this.instance.putText(text), now);
                }),
        };
        const connection = platform().runDetached(() => this.#dial(address, handler));
        this.#connections.set(number, connection);
    }

    #startTls(number: number, tls: TlsSettings): void {
        platform().runDetached(() => this.#connections.get(number)?.startTls?.(tls));
    }

    /** Reports an exception from dialing, such as for an unreadable key, as a broken connection. It must not count as a trap. */
    #dial(address: Address, handler: ConnectionHandler): Connection {
        try {
            return this.dial(address, handler);
        } catch (error) {
            const text = messageOf(error);
            queueMicrotask(() => handler.onBroken(address.tls ? Cause.OTHER : Cause.NETWORK, text));
            return { write: () => undefined, close: () => undefined };
        }
    }

    #setTimer(wakeAt: number, now: number): void {
        clearTimeout(this.#timer);
        this.#wakeAt = wakeAt;
        this.#blockedAt = wakeAt + BLOCKED_MS;
        const wake = () =>
            this.run((wasm, now) => {
                this.#stopTimer();
                wasm.wake(now);
            });
        this.#timer = platform().runDetached(() => setTimeout(wake, delayUntil(wakeAt, now)));
        // Only pending operations keep the process alive.
        this.#timer.unref?.();
    }

    /** Ends the client after a trap. Neither thread calls the module for it again. */
    #handleTrap(error: unknown): void {
        this.state.markTrapped();
        this.disconnect();
        const text = this.instance.panic ?? String(error);
        queueMicrotask(() => this.sink.handleTrap(text));
    }
}
