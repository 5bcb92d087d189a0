/** Implements the functions of `native.d.ts` for fenced writes on the WebAssembly module. */

import { isBytes } from "../base/globals.js";
import type * as Native from "../native.js";
import { Field } from "./exports.js";
import { withoutClient } from "./module.js";

export type Word = string | Uint8Array;

const SHA1_LENGTH = 40;
const UNSUPPORTED = 10;

export function fencedScript(): [string, string] {
    const text = withoutClient((instance) => instance.recordText(instance.wasm.fenced_source()));
    return [text.slice(0, SHA1_LENGTH), text.slice(SHA1_LENGTH)];
}

export function fencedCall(
    name: string,
    fence: number,
    mark: Word | undefined | null,
    commands: Word[][],
): Native.ScriptCallParts | Native.Failure {
    return buildCall("fenced_call", name, fence, mark, commands);
}

/**
 * Builds the fenced script's call for a set of leases. `locks` is the text from the module's export `fenced_locks` for each of
 * the set's clients, concatenated.
 */
export function fencedSetCall(
    locks: string,
    mark: Word | undefined | null,
    commands: Word[][],
): Native.ScriptCallParts | Native.Failure {
    return buildCall("fenced_set_call", locks, 0, mark, commands);
}

function buildCall(
    method: "fenced_call" | "fenced_set_call",
    name: string,
    fence: number,
    mark: Word | undefined | null,
    commands: Word[][],
): Native.ScriptCallParts | Native.Failure {
    const fields: (Word | number | undefined)[] = [fence, name, mark ?? undefined];
    for (const words of commands) {
        fields.push(words.length);
        words.forEach((word) => void fields.push(word));
    }
    return withoutClient((instance) => {
        const at = instance.wasm[method](fields.length, instance.putDescription(fields));
        if (instance.isFailure(at)) {
            return instance.readFailure(at);
        }
        const view = instance.viewRecord(at);
        const keyCount = view.getUint32(at + Field.DETAIL, true);
        const encoded = instance.copy(view.getUint32(at + Field.TEXT, true), view.getUint32(at + Field.LENGTH, true));
        const isBinary = fields.some(isBytes);
        const words = splitWords(Buffer.from(encoded.buffer, encoded.byteOffset, encoded.length), isBinary);
        return { keys: words.slice(0, keyCount), args: words.slice(keyCount) };
    });
}

/** Splits words that each follow their length. Unless `isBinary`, they become strings, which Redis clients send faster. */
function splitWords(encoded: Buffer, isBinary: boolean): (string | Buffer)[] {
    const words: (string | Buffer)[] = [];
    for (let at = 0; at < encoded.length;) {
        const start = at + Uint32Array.BYTES_PER_ELEMENT;
        at = start + encoded.readUInt32LE(at);
        words.push(isBinary ? encoded.subarray(start, at) : encoded.toString("utf8", start, at));
    }
    return words;
}

export function fencedStatus(name: string, status: number, failure: string): Native.Failure | null {
    return withoutClient((instance) => {
        const at = instance.wasm.fenced_status(status, ...instance.putTwoTexts(name, failure));
        return instance.isFailure(at) ? instance.readFailure(at) : null;
    });
}

/** The module can't write files, so no file can be opened. */
// biome-ignore lint/complexity/noStaticOnlyClass: it stands in for a native class, which `instanceof` tests.
export class FencedFile {
    static async open(_path: string, _fence: number, lock?: string | null): Promise<Native.Failure> {
        return {
            number: UNSUPPORTED,
            message: "FencedFile does not work with the WebAssembly module; use Node with fencelock's native module",
            ...(lock ? { lock } : {}),
            retryable: false,
            ambiguous: false,
        };
    }
}
