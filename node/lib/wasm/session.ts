/** The life of one client in an instance of the module, on the program's thread. After a trap, the client gets a new session. */

import { queueMicrotask, setImmediate } from "../base/globals.js";
import type { Client, ConnectParts, Failure } from "../native.js";
import { type Exports, Kind } from "./exports.js";
import { Instance, messageOf } from "./instance.js";
import type { LeaseSet } from "./lease-sets.js";
import { addClient, removeClient } from "./measurements.js";
import { load } from "./module.js";
import { platform } from "./platform.js";
import { type EventSink, type ModuleEvent, Runner, type TlsSettings } from "./runner.js";
import { PROGRAM, SharedState, STANDBY } from "./shared-state.js";

/** The receiver of a client's events. */
export interface SessionListener {
    handleEvents(session: Session, events: ModuleEvent[]): void;
    /** Called after the module has trapped, which ends the session. */
    handleTrap(session: Session, text: string): void;
}

/** The call number of the `close` at the exit of the process. A port never uses this number. */
export const EXIT_CALL = 2 ** 32 - 1;

const INVALID_ARGUMENT = 9;
const UNSUPPORTED = 10;

const refusal = (number: number, message: string): Failure => ({ number, message, retryable: false, ambiguous: false });

const sessions = new Set<Session>();
let latest: Session | undefined;
let logRank = 2;

/** Sets the lowest severity that all clients log: 0 for none, 1 for errors, up to 5 for all. */
export function forwardLog(rank: number): void {
    logRank = rank;
    for (const session of sessions) {
        session.runner.query((wasm) => wasm.log(rank), undefined);
    }
}

/** Returns the newest session, for calls of the module that don't depend on a client. */
export function latestSession(): Session {
    if (latest === undefined) {
        throw new Error("fencelock has no client yet");
    }
    return latest;
}

/** What the standby thread needs to run the same client. */
export interface SharedClient {
    readonly memory: WebAssembly.Memory;
    readonly mutex: Int32Array;
    readonly state: SharedArrayBuffer;
    readonly client: number;
}

/** The module's description of a new client. */
interface ClientInfo {
    readonly number: number;
    readonly server: string;
    readonly prefix: string;
    readonly expiries: Client["expirySupport"];
    readonly tls?: TlsSettings;
    /** Set for a `memory:` client, which must live in the common instance. */
    readonly shared?: true;
}

/** The instance of this thread's `memory:` clients, which keeps their stores, and those clients by their numbers. */
let common: { readonly instance: Instance; readonly sessions: Map<number, Session> } | undefined;

/** Frees the memory of a client in the common instance. A closed client still has to refuse calls. */
const collected = new FinalizationRegistry(({ instance, client }: { instance: Instance; client: number }) => {
    if (instance === common?.instance) {
        instance.mutex.enter();
        try {
            instance.wasm.forget_client(client);
        } catch {
            // A bug has ended the instance. Its other clients report that at their next call.
            common = undefined;
        } finally {
            instance.mutex.leave();
        }
    }
});

export class Session implements EventSink {
    readonly runner: Runner;
    /** The server, without password. */
    server = "";
    prefix = "";
    expirySupport: Client["expirySupport"] = null;
    /** The number of the program's credentials function; 0 if there is none. */
    credentialsSource = 0;
    /** Maps the module's lease numbers to those of the port. */
    readonly leases = new Map<number, number>();
    /** The sets of leases, by their numbers in the module. */
    readonly sets = new Map<number, LeaseSet>();
    readonly #standby = platform().standby;
    readonly #stateBuffer: SharedArrayBuffer | undefined;
    /** If this client shares its WebAssembly instance with others: all clients of that instance, by number. */
    #commonSessions: Map<number, Session> | undefined;
    #isFlushScheduled = false;
    #isClosed = false;

    private constructor(
        readonly listener: SessionListener,
        instance: Instance,
    ) {
        this.#stateBuffer = instance.memory && SharedState.allocate();
        this.runner = new Runner(instance, new SharedState(this.#stateBuffer), PROGRAM, platform().dial, this);
        this.runner.state.checkAt = Number.POSITIVE_INFINITY;
    }

    /** Creates a client that connects on first use, or returns why it can't be created. */
    static make(listener: SessionListener, url: string, parts: ConnectParts): Session | Failure {
        try {
            const { module, memory } = load();
            const instance = new Instance(module, memory?.());
            let session = new Session(listener, instance);
            let result = session.#describe(url, parts);
            if ("shared" in result) {
                common ??= { instance, sessions: new Map() };
                if (common.instance !== instance) {
                    session = new Session(listener, common.instance);
                    result = session.#describe(url, parts);
                }
            }
            return "server" in result ? session.#register(result) : result;
        } catch (error) {
            return refusal(UNSUPPORTED, `fencelock's WebAssembly module can't be used: ${messageOf(error)}`);
        }
    }

    #describe(url: string, parts: ConnectParts): ClientInfo | Failure {
        const { instance } = this.runner;
        const { connectTimeout, responseTimeout, dangerAcceptInvalidCerts: accept } = parts;
        this.credentialsSource = parts.credentials ?? 0;
        const pems = [parts.tlsCa, parts.tlsCert, parts.tlsKey];
        const result = this.runner.query<ClientInfo | Failure | undefined>((wasm, now) => {
            wasm.log(logRank);
            const length = instance.putDescription([
                connectTimeout,
                responseTimeout,
                accept === undefined ? undefined : Number(accept),
                url,
                // The caller has read FENCELOCK_URL already.
                undefined,
                parts.prefix,
                parts.tlsServerName,
                parts.tlsMinVersion,
                ...pems.map((pem) => (typeof pem === "string" ? undefined : pem)),
                ...pems.map((pem) => (typeof pem === "string" ? pem : undefined)),
                Number(parts.credentials !== undefined),
                parts.recoveryPause,
                Number(parts.dangerAcceptUnsafeServer === true),
            ]);
            const at = wasm.client(length, now);
            return instance.isFailure(at) ? instance.readFailure(at) : JSON.parse(instance.recordText(at));
        }, undefined);
        if (result === undefined) {
            throw new Error(instance.panic ?? "it trapped");
        }
        if (instance.denial !== undefined) {
            const advice = "allow that, as these settings may require a check of the server's certificate";
            return refusal(INVALID_ARGUMENT, `PostgreSQL's settings can't be read: ${instance.denial}; ${advice}`);
        }
        if ("tls" in result) {
            try {
                platform().checkTls?.(result.tls);
            } catch (error) {
                return refusal(INVALID_ARGUMENT, messageOf(error));
            }
        }
        // No server was contacted yet, so "unsupported" means a feature that only the native module has.
        const needsNative = "message" in result && result.number === UNSUPPORTED;
        return needsNative ? { ...result, message: `${result.message}. ${platform().nativeAdvice}` } : result;
    }

    #register({ number: client, server, prefix, expiries, shared }: ClientInfo): Session {
        Object.assign(this, { server, prefix, expirySupport: expiries });
        this.runner.client = client;
        if (shared) {
            this.#commonSessions = common?.sessions.set(client, this);
            collected.register(this, { instance: this.runner.instance, client });
        }
        sessions.add(this);
        addClient(this.runner);
        latest = this;
        return this;
    }

    /** The handles for the standby thread; `undefined` in runtimes without threads. */
    get shared(): SharedClient | undefined {
        const { instance, client } = this.runner;
        const [{ memory, mutex }, state] = [instance, this.#stateBuffer];
        return memory && state && { memory, mutex: mutex.cell, state, client };
    }

    /** Whether the module has trapped, which ends this session. */
    get hasTrapped(): boolean {
        return this.runner.state.hasTrapped;
    }

    /** Calls the module. Unless `atOnce`, the resulting records are handled in a microtask, which batches the writes of several calls. */
    begin(call: (wasm: Exports, now: number) => void, atOnce: boolean): void {
        this.runner.run(call, atOnce);
        if (!atOnce && !this.#isFlushScheduled) {
            this.#isFlushScheduled = true;
            queueMicrotask(() => this.flush());
        }
    }

    /** Handles the records that `begin` has left for a microtask. */
    flush(): void {
        if (this.#isFlushScheduled) {
            this.#isFlushScheduled = false;
            this.runner.run(() => undefined);
        }
    }

    scheduleCheck(at: number): void {
        if (sessions.has(this)) {
            this.#standby?.scheduleCheck(this, at);
        }
    }

    /** Closes the client at the exit of the process. Returns false if the standby thread has to close it instead. */
    closeAtExit(): boolean {
        const { runner } = this;
        if (runner.state.owner === STANDBY) {
            return false;
        }
        const before = runner.writeCount;
        runner.run((wasm, now) => wasm.close_at_exit(EXIT_CALL, now));
        // A socket writes synchronously as much as fits into the system's buffer, so the releases have been sent.
        return this.#isClosed || runner.writeCount > before;
    }

    /** Removes a session that has ended from the log, the measurements and the standby. */
    forget(): void {
        sessions.delete(this);
        this.#commonSessions?.delete(this.runner.client);
        removeClient(this.runner);
        this.#standby?.forget(this);
    }

    handleEvents(events: ModuleEvent[]): void {
        this.#isClosed ||= events.some(({ of }) => of === EXIT_CALL);
        if (this.#commonSessions === undefined) {
            this.listener.handleEvents(this, events);
        } else {
            // Without a server every call ends at once, and a loop of calls would never let a timer run.
            platform().runDetached(() => setImmediate(() => this.#dispatchCommonEvents(events)));
        }
    }

    #dispatchCommonEvents(events: ModuleEvent[]): void {
        for (const { of } of events.filter(({ kind }) => kind === Kind.WAKE)) {
            this.#commonSessions?.get(of)?.runner.run((wasm, now) => wasm.wake(now));
        }
        const own = events.filter(({ kind }) => kind !== Kind.WAKE);
        this.listener.handleEvents(this, own);
    }

    handleTakeover(): void {
        this.#standby?.handleTakeover(this);
    }

    handleTrap(text: string): void {
        if (common?.instance === this.runner.instance) {
            common = undefined;
        }
        this.runner.disconnect();
        this.forget();
        this.listener.handleTrap(this, text);
    }
}
