/**
 * The real timers, clocks and other globals that test frameworks replace or remove. A lease expires in real time, so fake timers
 * must not stop its client. They are captured at load, for frameworks that replace them in the main context.
 */

import * as timers from "node:timers";
import { types } from "node:util";
import { mainGlobals } from "#runtime";

/** The timers come from Node's module, as a test may have replaced the global ones before this file loads. @internal */
export const { clearInterval, clearTimeout, setImmediate, setInterval, setTimeout } = timers;

/** @internal */
export const { performance, queueMicrotask, TextDecoder, TextEncoder, URL } = mainGlobals;

/** @internal */
export const { hrtime, nextTick } = mainGlobals.process;

/** Returns the time in ms since 1970. @internal */
export const wallClock: () => number = mainGlobals.Date.now;

/** Returns secure random bytes. Node loads `crypto` at its first use, so it is not captured. @internal */
export const randomBytes = (count: number): Uint8Array => mainGlobals.crypto.getRandomValues(new Uint8Array(count));

/** Whether a value is a `Uint8Array`. In Jest's jsdom, a `Buffer` fails `instanceof`, as it is of another context. @internal */
export const isBytes: (value: unknown) => value is Uint8Array = types.isUint8Array;

/** Whether a value is an `Error`. In Jest, those of Node's own modules fail `instanceof`. @internal */
export const isError = (value: unknown): value is Error => value instanceof Error || Error.isError(value);
