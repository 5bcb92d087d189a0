/** A client: what `native.d.ts` says of it. */

import type * as Native from "../native.js";
import { joined } from "./instance.js";
import { platform } from "./platform.js";
import type { Port } from "./port.js";
import { Session } from "./session.js";

/** Closes what was thrown away. */
const collected = new FinalizationRegistry((close: () => void) => close());

export class Client implements Native.Client {
    #session: Session;

    private constructor(
        readonly port: Port,
        /** Makes it anew: after a bug. */
        readonly make: () => Session | Native.Failure,
        session: Session,
    ) {
        this.#session = session;
        this.#keep();
    }

    static describe(port: Port, url: string, parts: Native.ConnectParts): Client | Native.Failure {
        const make = () => Session.make(port, url, parts);
        const session = make();
        return session instanceof Session ? new Client(port, make, session) : session;
    }

    /** The module that runs for it now. */
    get session(): Session {
        if (this.#session.isOver) {
            const session = this.make();
            if (session instanceof Session) {
                collected.unregister(this);
                this.#session = session;
                this.#keep();
            }
        }
        return this.#session;
    }

    #keep(): void {
        const { port } = this;
        const session = this.#session;
        port.keep(session);
        collected.register(this, () => port.close(session, 0), this);
    }

    get server(): string {
        return this.#session.server;
    }

    get prefix(): string {
        return this.#session.prefix;
    }

    beginConnect(): number {
        platform().guard?.prepare();
        return this.port.begin({ session: this.session }, (calls, number, now) => calls.connect(number, now));
    }

    beginInspect(name: string): number {
        const { session, port } = this;
        const { instance } = session.runner;
        return port.begin({ session }, (calls, number, now) => calls.inspect(number, instance.putText(name), now));
    }

    beginForceRelease(name: string): number {
        const { session, port } = this;
        const { instance } = session.runner;
        return port.begin({ session, result: ({ detail }) => detail === 1 }, (calls, number, now) =>
            calls.force_release(number, instance.putText(name), now),
        );
    }

    beginTokenAction(name: string, token: Uint8Array, action: number, time: number, outage?: number | null): number {
        const { session, port } = this;
        const key = Buffer.from(name);
        return port.begin({ session, result: ({ detail, number }) => detail === 1 && number }, (calls, number, now) => {
            session.runner.instance.put(joined([key, token]));
            calls.token_action(number, key.length, token.length, action, time, outage ?? Number.NaN, now);
        });
    }

    beginClose(grace: number): number {
        return this.port.close(this.#session, grace);
    }
}
