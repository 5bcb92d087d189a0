/** One module that runs: a client of this thread's, and the receiver of its events. */

import type { ConnectParts, Failure } from "../native.js";
import { Control, GUARD, PROGRAM } from "./control.js";
import { type Exports, Field, Kind } from "./exports.js";
import { Instance } from "./instance.js";
import { addClient, removeClient } from "./measurements.js";
import { load } from "./module.js";
import { platform } from "./platform.js";
import { Runner, type Told, type Users } from "./runner.js";

/** The receiver of a client's events. */
export interface Listener {
    told(session: Session, told: Told[]): void;
    /** A bug has ended the client. */
    ended(session: Session, text: string): void;
}

/** No port gives a call this number. */
export const LAST_CALL = 2 ** 32 - 1;

const UNSUPPORTED = 10;
const NATIVE_ADVICE =
    "Only Node itself can load that: run `npm install --include=optional fencelock`, or `make build-node` in a clone";

const all = new Set<Session>();
let latest: Session | undefined;
let logRank = 2;

/** Has all clients tell what is at least this grave. */
export function forwardLog(rank: number): void {
    logRank = rank;
    for (const session of all) {
        session.runner.look((calls) => calls.log(rank), undefined);
    }
}

/** Some questions are not about one client. */
export function latestSession(): Session {
    if (latest === undefined) {
        throw new Error("fencelock has no client yet");
    }
    return latest;
}

/** What another thread needs to run the client, too. */
export interface Shared {
    readonly memory: WebAssembly.Memory;
    readonly control: SharedArrayBuffer;
}

export class Session implements Users {
    readonly runner: Runner;
    readonly shared: Shared | undefined;
    /** The server, without password. */
    server = "";
    prefix = "";
    /** What the port calls the leases that the module names. */
    readonly leases = new Map<number, number>();
    readonly #guard = platform().guard;
    #flushes = false;
    #isClosed = false;

    private constructor(readonly listener: Listener) {
        const { module, memory } = load();
        this.shared = memory && { memory: memory(), control: Control.memory() };
        const instance = new Instance(module, this.shared?.memory);
        this.runner = new Runner(instance, new Control(this.shared?.control), PROGRAM, platform().dial, this);
        instance.calls.log(logRank);
    }

    /** A client that connects when it is used first. */
    static make(listener: Listener, url: string, parts: ConnectParts): Session | Failure {
        try {
            const session = new Session(listener);
            return session.#begin(url, parts) ?? session;
        } catch (error) {
            const message = `fencelock's WebAssembly module can't be used: ${error instanceof Error ? error.message : error}`;
            return { number: UNSUPPORTED, message, retryable: false, ambiguous: false };
        }
    }

    #begin(url: string, parts: ConnectParts): Failure | undefined {
        const { instance } = this.runner;
        const { connectTimeout, responseTimeout, dangerAcceptInvalidCerts: accept } = parts;
        const pems = [parts.tlsCa, parts.tlsCert, parts.tlsKey];
        const length = instance.describe(
            [connectTimeout, responseTimeout, accept === undefined ? undefined : Number(accept)],
            [
                url,
                // Whoever calls has looked at the environment.
                undefined,
                parts.prefix,
                parts.tlsServerName,
                parts.tlsMinVersion,
                ...pems.map((pem) => (typeof pem === "string" ? undefined : pem)),
                ...pems.map((pem) => (typeof pem === "string" ? pem : undefined)),
            ],
        );
        const at = instance.calls.client(length, instance.now());
        const view = instance.record(at);
        if (view.getUint32(at + Field.KIND, true) === Kind.FAILED) {
            const failure = instance.failure(at);
            // No server was contacted yet, so only the backend can be unsupported.
            const needsNative = failure.number === UNSUPPORTED;
            return needsNative ? { ...failure, message: `${failure.message}. ${NATIVE_ADVICE}` } : failure;
        }
        Object.assign(this, JSON.parse(instance.recordText(at)) as { server: string; prefix: string });
        all.add(this);
        addClient(this.runner);
        latest = this;
        return undefined;
    }

    /** Whether a bug has ended it. */
    get isOver(): boolean {
        return this.runner.control.ended;
    }

    /** Calls the module. What follows is done at once, or with all that is asked for in this turn of the loop. */
    begin(call: (calls: Exports, now: number) => void, atOnce: boolean): void {
        this.runner.run(call, atOnce);
        if (!atOnce && !this.#flushes) {
            this.#flushes = true;
            queueMicrotask(() => {
                this.#flushes = false;
                this.runner.run(() => undefined);
            });
        }
    }

    /** It has a lease that is renewed, or a wait, which lasts for so many ms without the client. */
    expect(ttl: number | undefined): void {
        if (ttl !== undefined) {
            this.#guard?.expect(this, ttl);
        }
    }

    /** Closes it at the end of the process, or the other thread has to do that: false. */
    finish(): boolean {
        const { runner } = this;
        if (runner.control.runs === GUARD) {
            return false;
        }
        const before = runner.writes;
        runner.run((calls, now) => calls.close(LAST_CALL, 0, now));
        // Sockets write at once what fits into the system's buffers.
        return this.#isClosed || runner.writes > before;
    }

    /** Nobody uses it any more. */
    forget(): void {
        all.delete(this);
        removeClient(this.runner);
        this.#guard?.forget(this);
    }

    tell(told: Told[]): void {
        this.#isClosed ||= told.some(({ of }) => of === LAST_CALL);
        this.listener.told(this, told);
    }

    takenOver(): void {
        this.#guard?.takenOver(this);
    }

    ended(text: string): void {
        this.runner.drop();
        this.forget();
        this.listener.ended(this, text);
    }
}
