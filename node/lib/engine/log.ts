/** fencelock's log, which goes to Node's warnings by default, or to the program's listener. */

import { inspect } from "node:util";
import { native } from "#binary";
import { InvalidArgumentError } from "../base/error.js";
import { nextTick } from "../base/globals.js";
import { escapeControls, hidePasswords, quoted, withoutPassword } from "../base/text.js";
import type { RecordParts } from "../native.js";

/** The severity of a record. */
export type LogLevel = "error" | "warn" | "info" | "debug" | "trace";

/** A line of fencelock's log. It never shows a password or an owner token. */
export interface LogRecord {
    /** The severity. */
    level: LogLevel;
    /** What happened. */
    message: string;
    /** Structured details, such as `{ lock: "orders" }`. */
    fields: Record<string, string>;
    /** The fencing token of the lease that the record is about. It is `fields.fence` as a number. */
    fence?: number;
    /** How many ms that lease was held. It is `fields.held_ms` as a number. */
    heldMs?: number;
    /** How many ms an acquire has waited. It is `fields.waited_ms` as a number. */
    waitedMs?: number;
}

const LEVELS: LogLevel[] = ["error", "warn", "info", "debug", "trace"];
const NUMERIC_FIELDS = [
    ["fence", "fence"],
    ["held_ms", "heldMs"],
    ["waited_ms", "waitedMs"],
] as const;

let listener: ((record: LogRecord) => void) | undefined;

/**
 * Sends fencelock's log to a function. By default, errors and warnings go to `process.emitWarning`, which writes them to standard
 * error: lost leases, failed renewals, discarded leases.
 *
 * Only one thread of a process receives the log: the main thread, if it uses fencelock.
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
export function logEngineRecord(parts: RecordParts): void {
    const fields = Object.fromEntries(parts.fields) as Record<string, string>;
    const record: LogRecord = { level: parts.level as LogLevel, message: escapeControls(parts.message), fields };
    for (const [field, property] of NUMERIC_FIELDS) {
        if (field in fields) {
            record[property] = Number(fields[field]);
        }
    }
    emitSafely(record);
}

/** Warns that an observer has thrown. Callers report only the first error of each observer. @internal */
export function warnOfObserverError(observer: string, error: unknown): void {
    const message = `${observer} has thrown, and further errors are not logged: ${inspect(error)}`;
    emitSafely({ level: "warn", message, fields: {} });
}

function emitSafely(record: LogRecord): void {
    try {
        emit(record);
    } catch (error) {
        // The listener's error is thrown later, so that the outcomes queued behind this record are still delivered.
        nextTick(() => {
            throw error;
        });
    }
}

/** Passes a record to the listener, or emits it as a warning. @internal */
export function emit(given: LogRecord): void {
    const fields = Object.entries(given.fields).map(([name, value]) => [name, withoutPassword(value)]);
    const record: LogRecord = {
        ...given,
        message: hidePasswords(given.message),
        fields: Object.fromEntries(fields),
    };
    if (listener !== undefined) {
        listener(record);
        return;
    }
    const details = Object.entries(record.fields).map(([name, value]) => `${name}=${quoted(value)}`);
    const text = details.length === 0 ? record.message : `${record.message} (${details.join(", ")})`;
    // Line breaks are kept, as a message may contain a stack.
    process.emitWarning(text.split("\n").map(escapeControls).join("\n"), "FencelockWarning");
}

/** Logs a warning of the TypeScript layer. @internal */
export function warn(message: string, fields: Record<string, string> = {}): void {
    emit({ level: "warn", message, fields });
}
