/**
 * Ends the clients' waits when the process exits, and finishes the releases that have begun. No lease that is held is released here:
 * later exit handlers, workers and pending writes may still work under it. The native module releases it once those have ended.
 *
 * That module closes its clients by itself after the program's exit handlers. It would never get there if a handler killed the process,
 * so this runs before such a `process.kill`. WebAssembly and Windows can't wait for the handlers, and use the `exit` event.
 */

import { module } from "#binary";
import type { Port } from "../native.js";

/** The signals that don't end a process of Node by default. */
const HARMLESS_SIGNAL = /^SIG(CHLD|CONT|INFO|PIPE|STOP|TSTP|TTIN|TTOU|URG|USR1|WINCH|XFSZ)$/;

function isFatal(signal: number): boolean {
    // Loaded here, as edge workers may lack this module.
    const { signals } = (require("node:os") as typeof import("node:os")).constants;
    const name = Object.entries(signals).find(([, number]) => number === signal)?.[0];
    return name !== undefined && !HARMLESS_SIGNAL.test(name) && process.listenerCount(name) === 0;
}

/**
 * Calls `end` before an exit handler kills the process. This wraps the system call `_kill`, as a wrapper of `process.kill` would
 * miss a program's `import { kill } from "node:process"`.
 */
function endBeforeKill(end: () => void): void {
    const host = process as { _exiting?: boolean; _kill?: (pid: number, signal: number) => number };
    const kill = host._kill?.bind(process);
    if (kill !== undefined) {
        host._kill = (pid, signal) => {
            // Signal 0 tests that the target exists. The process group `-process.pid` exists only if this process is its leader.
            if (host._exiting && [0, process.pid].includes(Math.abs(pid)) && isFatal(signal) && kill(pid, 0) === 0) {
                end();
            }
            return kill(pid, signal);
        };
    }
}

/** Closes a port's clients at the exit. All copies of the package share one hook: tests load it often, and Node warns above ten listeners. @internal */
export function endAtExit(port: Port): void {
    const lastsThroughHandlers = module === "native" && process.platform !== "win32";
    const key = Symbol.for(lastsThroughHandlers ? "fencelock.lastingPorts" : "fencelock.ports");
    const shared = process as unknown as Record<symbol, Set<Port> | undefined>;
    if (shared[key] === undefined) {
        const ports = new Set<Port>();
        shared[key] = ports;
        const end = () => {
            for (const port of ports) {
                port.end();
            }
        };
        if (lastsThroughHandlers) {
            endBeforeKill(end);
        } else {
            process.on("exit", end);
        }
    }
    shared[key].add(port);
}
