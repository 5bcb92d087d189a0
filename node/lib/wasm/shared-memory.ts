/**
 * Rewrites the module's binary to import a shared memory, so that two threads can call one client. The code needs no atomics, as
 * only one thread calls it at a time.
 */

import { TextEncoder } from "../base/globals.js";

import { concatBytes } from "./instance.js";

// Section IDs and flags of the WebAssembly binary format.
const IMPORT = 2;
const MEMORY = 5;
const DATA = 11;
const DATA_COUNT = 12;
const MEMORY_KIND = 2;
const SHARED_WITH_MAXIMUM = 3;
/** The memory limit in 64 KiB pages: 1 GiB, which a client only reaches through a leak. */
const MAXIMUM_PAGES = 16_384;

/** Encodes an unsigned integer as LEB128. */
function encodeLeb(number: number): number[] {
    return number < 128 ? [number] : [(number & 127) | 128, ...encodeLeb(number >>> 7)];
}

function readLeb(bytes: Uint8Array, at: number): [number: number, next: number] {
    let [number, next] = [0, at];
    for (let shift = 0; ; shift += 7) {
        const byte = bytes[next++] as number;
        number |= (byte & 127) << shift;
        if (byte < 128) {
            return [number >>> 0, next];
        }
    }
}

const encodeName = (value: string) => [value.length, ...new TextEncoder().encode(value)];

interface Section {
    kind: number;
    /** The section's content, without its ID and length. */
    body: Uint8Array;
}

function* sections(bytes: Uint8Array): Generator<Section> {
    for (let at = 8; at < bytes.length;) {
        const kind = bytes[at] as number;
        const [length, begin] = readLeb(bytes, at + 1);
        at = begin + length;
        yield { kind, body: bytes.subarray(begin, at) };
    }
}

/** Returns the initial size of the module's memory, in pages. */
function initialPages(bytes: Uint8Array): number {
    const memory = [...sections(bytes)].find(({ kind }) => kind === MEMORY);
    if (memory === undefined) {
        throw new Error("fencelock.wasm has no memory of its own");
    }
    // Skips two bytes: the count of memories, and the flag for a maximum.
    return readLeb(memory.body, 2)[0];
}

/** The rewritten module for each thread, and the limits of the shared memory. */
export interface Shareable {
    /** The module for the program's thread. Its data section initializes the memory. */
    readonly programBytes: Uint8Array;
    /** The module for the standby thread. It has no data section, and so leaves the memory unchanged. */
    readonly standbyBytes: Uint8Array;
    readonly pages: { initial: number; maximum: number; shared: true };
}

export function toShareable(bytes: Uint8Array): Shareable {
    const initial = initialPages(bytes);
    const limits = [SHARED_WITH_MAXIMUM, ...encodeLeb(initial), ...encodeLeb(MAXIMUM_PAGES)];
    const memory = [...encodeName("host"), ...encodeName("memory"), MEMORY_KIND, ...limits];
    const write = (omitted: number[]) => {
        const parts: Uint8Array[] = [bytes.subarray(0, 8)];
        for (const { kind, body } of sections(bytes)) {
            if (omitted.includes(kind)) {
                continue;
            }
            let written = body;
            if (kind === IMPORT) {
                const [count, rest] = readLeb(body, 0);
                written = concatBytes([
                    Uint8Array.from(encodeLeb(count + 1)),
                    body.subarray(rest),
                    Uint8Array.from(memory),
                ]);
            }
            parts.push(Uint8Array.from([kind, ...encodeLeb(written.length)]), written);
        }
        return concatBytes(parts);
    };
    return {
        programBytes: write([MEMORY]),
        standbyBytes: write([MEMORY, DATA, DATA_COUNT]),
        pages: { initial, maximum: MAXIMUM_PAGES, shared: true },
    };
}
