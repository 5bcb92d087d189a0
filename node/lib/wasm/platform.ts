/** What the host needs from the JavaScript runtime. The entry points `node.ts` and `edge.mts` each install an implementation. */

import type { Dial, TlsSettings } from "./runner.js";
import type { Session } from "./session.js";

/** Runs clients on a second thread while the program's thread is blocked. */
export interface Standby {
    /** Called when a client connects, so that a thread that starts slowly is ready before the first lease. */
    prepare(): void;
    /** Has the standby look at a client at this time, and take it over if the program's thread is blocked. */
    scheduleCheck(session: Session, at: number): void;
    /** Called when the program's thread has taken a client back. Delivers the events that the standby has reported so far. */
    handleTakeover(session: Session): void;
    /** Stops watching a client that has ended. */
    forget(session: Session): void;
    /** Closes clients on the standby thread at the exit of the process, and blocks until they are closed or a time limit passes. */
    closeAtExit(sessions: readonly Session[]): void;
}

/** What the module reads for libpq's settings and the default label. A function for a setting throws if the runtime denies access. */
export interface Environment {
    variable(name: string): string | undefined;
    /** Indexed by the argument of the import `fact`: the user's name, the home directory, the system, the host's name, the process id. */
    readonly facts: readonly (() => string | undefined)[];
    /** `undefined` for a file that does not exist. */
    stat(path: string): { isFile: boolean; isOpenToOthers: boolean; size: number } | undefined;
}

export interface Platform {
    readonly dial: Dial;
    /** Throws if these settings can't be used, with an error that says what to do. Edge workers refuse them when they dial. */
    checkTls?(tls: TlsSettings): void;
    /** Calls a function before an uncaught error ends this thread, if the runtime emits no `exit` event then. */
    onCrash?(call: () => void): void;
    /** Advice that is appended to the error for a URL that only the native module supports. */
    readonly nativeAdvice: string;
    /** Returns the module's bytes, or the compiled module in runtimes that don't let programs compile WebAssembly. */
    load(): Uint8Array | WebAssembly.Module;
    read(path: string): Uint8Array;
    /** `undefined` in edge workers, whose Redis-only module does not need it. */
    readonly environment: Environment | undefined;
    /** Returns the time in ms by a monotonic clock that is the same on all threads. */
    clock(): number;
    /**
     * Runs a function outside the caller's asynchronous context. A connection or a timer keeps the context in which it was created
     * alive, and so would keep that context's leases from being garbage-collected.
     */
    runDetached<T>(run: () => T): T;
    /** `undefined` where there are no threads. */
    readonly standby: Standby | undefined;
}

let current: Platform | undefined;

export function platform(): Platform {
    if (current === undefined) {
        throw new Error("fencelock's WebAssembly module was loaded without a platform");
    }
    return current;
}

export function setPlatform(platform: Platform): void {
    current = platform;
}
