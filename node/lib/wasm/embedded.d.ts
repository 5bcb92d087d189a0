/** What the host would otherwise read from files, which a bundler leaves behind. `scripts/build.mjs` writes `embedded.js`. */

/** `fencelock.wasm` in Base64. */
export const MODULE_BASE64: string;

/** The source of `standby-thread.ts` with all that it imports, as one script. */
export const STANDBY_THREAD_SOURCE: string;
