/** Implements `Client` of `native.d.ts` on the WebAssembly module. */

import type * as Native from "../native.js";
import { NOTHING_KNOWN } from "./exports.js";
import { concatBytes } from "./instance.js";
import { platform } from "./platform.js";
import type { Port } from "./port.js";
import type { ModuleEvent } from "./runner.js";
import { Session } from "./session.js";

/** Closes the session of a client that was garbage-collected. */
const collected = new FinalizationRegistry((close: () => void) => close());

export class Client implements Native.Client {
    #session: Session;

    private constructor(
        readonly port: Port,
        /** Creates a replacement session after the module has trapped. */
        readonly createSession: () => Session | Native.Failure,
        session: Session,
    ) {
        this.#session = session;
        this.#register();
    }

    static describe(port: Port, url: string, parts: Native.ConnectParts): Client | Native.Failure {
        const createSession = () => Session.make(port, url, parts);
        const session = createSession();
        return session instanceof Session ? new Client(port, createSession, session) : session;
    }

    /** The current session. A session whose module has trapped is replaced first. */
    get session(): Session {
        if (this.#session.hasTrapped) {
            const session = this.createSession();
            if (session instanceof Session) {
                collected.unregister(this);
                this.#session = session;
                this.#register();
            }
        }
        return this.#session;
    }

    #register(): void {
        const { port } = this;
        const session = this.#session;
        port.addSession(session);
        collected.register(this, () => port.close(session, 0), this);
    }

    get server(): string {
        return this.#session.server;
    }

    get prefix(): string {
        return this.#session.prefix;
    }

    get expirySupport(): Native.Client["expirySupport"] {
        return this.#session.expirySupport;
    }

    beginConnect(): number {
        platform().standby?.prepare();
        return this.port.begin({ session: this.session }, (wasm, number, now) => wasm.connect(number, now));
    }

    beginInspect(name: string): number {
        const { session, port } = this;
        const { instance } = session.runner;
        return port.begin({ session }, (wasm, number, now) => wasm.inspect(number, instance.putText(name), now));
    }

    beginList(pattern: string, limit: number): number {
        const { session, port } = this;
        const { instance } = session.runner;
        return port.begin({ session }, (wasm, number, now) => wasm.list(number, instance.putText(pattern), limit, now));
    }

    beginAwaitChange(name: string, known?: string | null): number {
        const { session, port } = this;
        return port.begin({ session }, (wasm, number, now) => {
            const [nameLength, knownLength] = session.runner.instance.putTwoTexts(name, known ?? "");
            wasm.watch(number, nameLength, typeof known === "string" ? knownLength : NOTHING_KNOWN, now);
        });
    }

    beginForceRelease(name: string): number {
        const { session, port } = this;
        const { instance } = session.runner;
        return port.begin({ session, result: ({ detail }) => detail === 1 }, (wasm, number, now) =>
            wasm.force_release(number, instance.putText(name), now),
        );
    }

    beginTokenAction(name: string, token: Uint8Array, action: number, time: number, outage?: number | null): number {
        const { session, port } = this;
        const key = Buffer.from(name);
        return port.begin({ session, result: ({ detail, number }) => detail === 1 && number }, (wasm, number, now) => {
            session.runner.instance.put(concatBytes([key, token]));
            wasm.token_action(number, key.length, token.length, action, time, outage ?? Number.NaN, now);
        });
    }

    beginTokenSetAction(
        names: string[],
        tokens: string[],
        action: number,
        time: number,
        outage?: number | null,
    ): number {
        const { session, port } = this;
        const result = ({ detail, number }: ModuleEvent): Native.HeldParts => ({ count: detail, valid: number });
        return port.begin({ session, result }, (wasm, number, now) => {
            const length = session.runner.instance.putDescription(names.flatMap((name, at) => [name, tokens[at]]));
            wasm.token_set_action(number, names.length, length, action, time, outage ?? Number.NaN, now);
        });
    }

    beginClose(grace: number): number {
        return this.port.close(this.#session, grace);
    }
}
