/** fencelock's log: warnings of Node by default, or calls of a function. */

import { inspect } from "node:util";
import { native } from "#binary";
import { InvalidArgumentError } from "./error.js";
import type { RecordParts } from "./native.js";
import { quoted, visible } from "./text.js";

/** The severity of a record. */
export type LogLevel = "error" | "warn" | "info" | "debug" | "trace";

/** A line of fencelock's log. It never shows a password or an owner token. */
export interface LogRecord {
    /** The severity. */
    level: LogLevel;
    /** The text. */
    message: string;
    /** Details of the text, such as `{ lock: "orders" }`. */
    fields: Record<string, string>;
    /** The fencing token of the lease that the record is about. It is `fields.fence` as a number. */
    fence?: number;
    /** How many ms that lease was held. It is `fields.held_ms` as a number. */
    heldMs?: number;
    /** How many ms an acquire has waited. It is `fields.waited_ms` as a number. */
    waitedMs?: number;
}

const LEVELS: LogLevel[] = ["error", "warn", "info", "debug", "trace"];
const NUMBERS = [
    ["fence", "fence"],
    ["held_ms", "heldMs"],
    ["waited_ms", "waitedMs"],
] as const;

let listener: ((record: LogRecord) => void) | undefined;

/**
 * Sends fencelock's log to a function. By default, errors and warnings go to `process.emitWarning`, which writes them to standard
 * error: lost leases, failed renewals, discarded leases.
 *
 * Only one environment of a process gets the log: the main thread, if it uses fencelock.
 *
 * @param listen A function that is called with each record. `undefined` restores the default.
 * @param level The lowest severity that is sent. Default `"warn"`.
 */
export function setLog(listen: ((record: LogRecord) => void) | undefined, level: LogLevel = "warn"): void {
    const rank = LEVELS.indexOf(level) + 1;
    if (rank === 0 || (listen !== undefined && typeof listen !== "function")) {
        throw new InvalidArgumentError(`setLog() takes a function, or undefined, and one of ${LEVELS.join(", ")}`);
    }
    listener = listen;
    native.Port.forwardLog(listen === undefined ? 2 : rank);
}

/** Logs a record of the engine. @internal */
export function record(parts: RecordParts): void {
    const fields = Object.fromEntries(parts.fields) as Record<string, string>;
    const told: LogRecord = { level: parts.level as LogLevel, message: visible(parts.message), fields };
    for (const [field, property] of NUMBERS) {
        if (field in fields) {
            told[property] = Number(fields[field]);
        }
    }
    tellSafely(told);
}

/** Logs the first error of a function that only watches. @internal */
export function warnOfListener(who: string, error: unknown): void {
    const message = `${who} has thrown, and further errors are not logged: ${inspect(error)}`;
    tellSafely({ level: "warn", message, fields: {} });
}

function tellSafely(told: LogRecord): void {
    try {
        tell(told);
    } catch (error) {
        // The error is thrown later, as outcomes for waiting callers may follow this record.
        process.nextTick(() => {
            throw error;
        });
    }
}

/** @internal */
export function tell(told: LogRecord): void {
    if (listener !== undefined) {
        listener(told);
        return;
    }
    const about = Object.entries(told.fields).map(([name, value]) => `${name}=${quoted(value)}`);
    const text = about.length === 0 ? told.message : `${told.message} (${about.join(", ")})`;
    // A message may have the lines of a stack.
    process.emitWarning(text.split("\n").map(visible).join("\n"), "FencelockWarning");
}

/** Logs a warning of the TypeScript layer. @internal */
export function warn(message: string, fields: Record<string, string> = {}): void {
    tell({ level: "warn", message, fields });
}
