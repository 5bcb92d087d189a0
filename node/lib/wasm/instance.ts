/** An instance of the module: its imports, its memory and its clock. This layer has no sockets and makes no decisions. */

import { isError, randomBytes, TextDecoder, TextEncoder, wallClock } from "../base/globals.js";
import type { Failure } from "../native.js";
import { type Exports, Field, Kind, Stat, VERSION } from "./exports.js";
import { platform } from "./platform.js";
import { Mutex } from "./shared-state.js";

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** A change of this many ms in the offset between the wall clock and the monotonic clock means a sleep or a pause. */
const MAX_CLOCK_DRIFT_MS = 2;

/** Reads `clock` and the wall clock within 1 ms of each other, and returns both times. */
export function readClocks(clock: () => number): [number, number] {
    for (;;) {
        const before = clock();
        const time = wallClock();
        if (clock() - before < 1) {
            return [before, time];
        }
    }
}

/** Allocates bytes without zeroing them. Node's pooled buffers are faster than a new `Uint8Array`. */
const allocate: (length: number) => Uint8Array =
    typeof Buffer === "undefined" ? (length) => new Uint8Array(length) : Buffer.allocUnsafe;

/** Encodes a text as UTF-8. `TextEncoder` allocates memory for each text, and so takes several times as long as a pooled buffer. */
const encode: (text: string) => Uint8Array =
    typeof Buffer === "undefined" ? (text) => encoder.encode(text) : (text) => Buffer.from(text);

/** The names of error details, indexed by their number in a record. */
const DETAILS = [undefined, "no_permission", "open_transaction"];
/** The names of loss reasons, indexed by their number in a record. */
const LOSSES = ["", "expired", "refused", "max_hold", "closed", "forked", "session", "failed_over"];

export const lossName = (number: number): string => LOSSES[number] ?? "expired";

/** Returns the message of anything that was thrown. */
export const messageOf = (error: unknown): string => (isError(error) ? error.message : String(error));

/** Concatenates byte arrays. */
export function concatBytes(parts: Uint8Array[]): Uint8Array {
    const all = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
    let at = 0;
    for (const part of parts) {
        all.set(part, at);
        at += part.length;
    }
    return all;
}

export class Instance {
    readonly wasm: Exports;
    /** The message of the module's panic, which it reports just before it traps. */
    panic: string | undefined;
    /** Why the runtime denied access to a variable or a file. The module treats those as missing, so the host fails the call. */
    denial: string | undefined;
    readonly #memory: WebAssembly.Memory;
    readonly #clock = platform().clock;
    /** The wall clock minus the monotonic clock, when both were last read together. */
    #wallOffset = Number.NaN;
    #bytes: Uint8Array = new Uint8Array();
    #view: DataView = new DataView(new ArrayBuffer(0));

    /**
     * @param memory Memory shared with another thread. Without it, the instance has its own.
     * @param mutex The mutex of the thread that instantiated the module on this memory first.
     */
    constructor(
        module: WebAssembly.Module,
        readonly memory?: WebAssembly.Memory,
        readonly mutex: Mutex = Mutex.make(memory !== undefined),
    ) {
        const host = {
            memory,
            random: (to: number, count: number) => this.#fillRandom(to, count),
            read: (path: number, length: number, to: number, capacity: number) =>
                this.#readFile(path, length, to, capacity),
            variable: (name: number, length: number, to: number, capacity: number) =>
                this.#writeText(() => platform().environment?.variable(this.text(name, length)), to, capacity),
            fact: (which: number, to: number, capacity: number) =>
                this.#writeText(() => platform().environment?.facts[which]?.(), to, capacity),
            stat: (path: number, length: number, size: number) => this.#stat(this.text(path, length), size),
            unix_time: () => wallClock(),
            panicked: (text: number, length: number) => {
                this.panic = this.text(text, length);
            },
        };
        const { exports } = new WebAssembly.Instance(module, { host });
        this.wasm = exports as unknown as Exports;
        this.#memory = memory ?? this.wasm.memory;
        const version = this.wasm.version();
        if (version !== VERSION) {
            throw new Error(
                `fencelock.wasm speaks version ${version} of its interface, and this package ${VERSION}; install both from one release`,
            );
        }
    }

    /** Returns the time in ms by a clock that keeps running while the machine sleeps. */
    now(): number {
        let clock = this.#clock();
        let time = wallClock();
        if (!(Math.abs(time - clock - this.#wallOffset) < MAX_CLOCK_DRIFT_MS)) {
            // The machine has slept, or this thread was paused between the two readings.
            [clock, time] = readClocks(this.#clock);
            this.#wallOffset = time - clock;
        }
        return this.wasm.time(clock, time);
    }

    /** Recreates the views unless they cover `end`. Growth detaches the views of unshared memory, and does not extend shared ones. */
    #refreshViews(end: number): void {
        if (end > this.#bytes.length) {
            this.#bytes = new Uint8Array(this.#memory.buffer);
            this.#view = new DataView(this.#memory.buffer);
        }
    }

    /** Returns a view of the whole memory that covers the record at this address. */
    viewRecord(at: number): DataView {
        this.#refreshViews(at + Field.SIZE);
        return this.#view;
    }

    /** Copies bytes out of the module's memory, so that they outlive the next call. */
    copy(at: number, length: number): Uint8Array {
        this.#refreshViews(at + length);
        const copy = allocate(length);
        copy.set(this.#bytes.subarray(at, at + length));
        return copy;
    }

    text(at: number, length: number): string {
        return length === 0 ? "" : decoder.decode(this.copy(at, length));
    }

    /** Reads the text of the record at this address. */
    recordText(at: number): string {
        const view = this.viewRecord(at);
        return this.text(view.getUint32(at + Field.TEXT, true), view.getUint32(at + Field.LENGTH, true));
    }

    /** Writes the input of the next call, and returns its length in bytes. */
    put(bytes: Uint8Array): number {
        const at = this.wasm.buffer(bytes.length);
        this.#refreshViews(at + bytes.length);
        this.#bytes.set(bytes, at);
        return bytes.length;
    }

    putText(text: string): number {
        return this.put(encoder.encode(text));
    }

    /** Writes 32-bit integers as the input of the next call, and returns their count. */
    putNumbers(numbers: number[]): number {
        const written = new Uint8Array(Uint32Array.from(numbers).buffer);
        return this.put(written) / Uint32Array.BYTES_PER_ELEMENT;
    }

    /** Writes two texts as the input of the next call, and returns their lengths in bytes. */
    putTwoTexts(first: string, second: string): [number, number] {
        const [one, other] = [encode(first), encode(second)];
        this.put(concatBytes([one, other]));
        return [one.length, other.length];
    }

    /**
     * Writes the input of the next call: a float for each field, followed by the fields that are texts. A text's float is its length,
     * and that of a missing field is NaN. Returns the input's length.
     */
    putDescription(fields: readonly (number | string | Uint8Array | undefined)[]): number {
        const written = fields.map((field) => (typeof field === "string" ? encode(field) : (field ?? Number.NaN)));
        let end = fields.length * Float64Array.BYTES_PER_ELEMENT;
        const length = written.reduce<number>(
            (sum, field) => sum + (typeof field === "number" ? 0 : field.length),
            end,
        );
        const at = this.wasm.buffer(length);
        this.#refreshViews(at + length);
        written.forEach((field, index) => {
            const isNumber = typeof field === "number";
            this.#view.setFloat64(at + index * Float64Array.BYTES_PER_ELEMENT, isNumber ? field : field.length, true);
            if (!isNumber) {
                this.#bytes.set(field, at + end);
                end += field.length;
            }
        });
        return length;
    }

    /** Whether the record at this address is a `FAILED` one. */
    isFailure(at: number): boolean {
        return this.viewRecord(at).getUint32(at + Field.KIND, true) === Kind.FAILED;
    }

    /** Reads a record that has a text or an error. */
    readResult(at: number): string | Failure {
        return this.isFailure(at) ? this.readFailure(at) : this.recordText(at);
    }

    /** Decodes the error in a `FAILED` record. */
    readFailure(at: number): Failure {
        const view = this.viewRecord(at);
        const detail = view.getUint32(at + Field.DETAIL, true);
        const more = view.getUint32(at + Field.MORE, true);
        const [from, length] = [view.getUint32(at + Field.TEXT, true), view.getUint32(at + Field.LENGTH, true)];
        const name = view.getFloat64(at + Field.NUMBER, true);
        const loss = more >>> 8;
        const code = DETAILS[(more & 0x7f) >>> 2];
        return {
            number: detail,
            message: this.text(from, length - name),
            retryable: (more & 1) !== 0,
            ambiguous: (more & 2) !== 0,
            ...(name === 0 ? {} : { lock: this.text(from + length - name, name) }),
            ...(loss === 0 ? {} : { reason: lossName(loss) }),
            ...(code === undefined ? {} : { detail: code }),
            ...((more & 0x80) === 0 ? {} : { outageCode: "OOM" }),
        };
    }

    #fillRandom(to: number, count: number): void {
        // `getRandomValues` refuses shared memory. Nothing is buffered, as a copy of this process would repeat the buffered bytes.
        const bytes = randomBytes(count);
        this.#refreshViews(to + count);
        this.#bytes.set(bytes, to);
    }

    #writeBytes(bytes: Uint8Array, to: number, capacity: number): number {
        const truncated = bytes.subarray(0, capacity);
        this.#refreshViews(to + capacity);
        this.#bytes.set(truncated, to);
        return truncated.length;
    }

    /** Writes the result of `find` to the module's memory, and returns its length; -1 if it is missing or can't be found out. */
    #writeText(find: () => string | undefined, to: number, capacity: number): number {
        try {
            const text = find();
            return text === undefined ? -1 : this.#writeBytes(encoder.encode(text), to, capacity);
        } catch (error) {
            this.denial ??= messageOf(error);
            return -1;
        }
    }

    #stat(path: string, size: number): number {
        try {
            const file = platform().environment?.stat(path);
            if (file === undefined) {
                return Stat.MISSING;
            }
            this.viewRecord(size).setFloat64(size, file.size, true);
            return (file.isFile ? Stat.FILE : 0) | (file.isOpenToOthers ? Stat.OPEN_TO_OTHERS : 0);
        } catch (error) {
            // The module treats an error of the operating system as the native one does.
            if ((error as NodeJS.ErrnoException).syscall === undefined) {
                this.denial ??= messageOf(error);
            }
            return Stat.FAILED;
        }
    }

    #readFile(path: number, length: number, to: number, capacity: number): number {
        try {
            return this.#writeBytes(platform().read(this.text(path, length)), to, capacity);
        } catch (error) {
            return -1 - this.#writeBytes(encoder.encode(messageOf(error)), to, capacity);
        }
    }
}
