/** Implements `CredentialsRequest` of `native.d.ts` on the WebAssembly module. */

import type * as Native from "../native.js";
import { CREDENTIALS_FAILED } from "./exports.js";
import type { Runner } from "./runner.js";

export class CredentialsRequest implements Native.CredentialsRequest {
    /** @param call The number in the module's record. */
    constructor(
        readonly source: number,
        readonly runner: Runner,
        readonly call: number,
    ) {}

    resolve(user: string, password: string): void {
        const { runner, call } = this;
        runner.run((wasm, now) => wasm.credentials(call, ...runner.instance.putTwoTexts(user, password), now));
    }

    reject(reason: string): void {
        const { runner, call } = this;
        runner.run((wasm, now) => wasm.credentials(call, CREDENTIALS_FAILED, runner.instance.putText(reason), now));
    }
}
