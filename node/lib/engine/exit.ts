/** Closes the clients when the process exits. A terminated worker emits no `exit`; the engine notices that case itself. */

import type { Port } from "../native.js";

/** The keys of the ports to close. All copies of the package share them: tests load it often, and Node warns above ten listeners. */
const PORTS = Symbol.for("fencelock.ports");
const LASTING_PORTS = Symbol.for("fencelock.lastingPorts");

/** The signals that don't end a process of Node by default. */
const HARMLESS_SIGNAL = /^SIG(CHLD|CONT|INFO|PIPE|STOP|TSTP|TTIN|TTOU|URG|USR1|WINCH|XFSZ)$/;

/** The system call behind `process.kill`, which returns 0 or an error number. A program's own reference to `kill` uses it too. */
type Kill = (pid: number, signal: number) => number;

function isFatal(signal: number): boolean {
    // Loaded here, as edge workers may lack this module.
    const { signals } = (require("node:os") as typeof import("node:os")).constants;
    const names = Object.entries(signals).flatMap(([name, number]) => (number === signal ? [name] : []));
    return names.length > 0 && !names.some((name) => HARMLESS_SIGNAL.test(name) || process.listenerCount(name) > 0);
}

/** Calls `end` before a `process.kill` that ends this process, as the native module's own exit handler would never run. */
function endBeforeKill(end: () => void): void {
    const host = process as { _kill?: Kill };
    const kill = host._kill?.bind(process);
    if (kill !== undefined) {
        host._kill = (pid, signal) => {
            // The group with this process's number only exists if this process leads it.
            const isOwnGroup = Number(pid) === 0 || (Number(pid) === -process.pid && kill(pid, 0) === 0);
            if ((Number(pid) === process.pid || isOwnGroup) && isFatal(signal)) {
                end();
            }
            return kill(pid, signal);
        };
    }
}

/**
 * Closes a port's clients at the `exit` event.
 *
 * @param lastsThroughHandlers Whether the port closes itself after the exit handlers. It is then only closed if one kills the process.
 * @internal
 */
export function endAtExit(port: Port, lastsThroughHandlers: boolean): void {
    const shared = process as unknown as Record<symbol, Set<Port> | undefined>;
    const key = lastsThroughHandlers ? LASTING_PORTS : PORTS;
    if (shared[key] === undefined) {
        const ports = new Set<Port>();
        shared[key] = ports;
        const end = () => {
            for (const port of ports) {
                port.end();
            }
        };
        if (lastsThroughHandlers) {
            process.prependListener("exit", () => endBeforeKill(end));
        } else {
            process.on("exit", end);
        }
    }
    shared[key].add(port);
}
