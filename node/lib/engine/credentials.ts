/** Calls the program's credentials functions when the engine asks. The engine handles caching, timeouts and failures. */

import type { CredentialsRequest } from "../native.js";

/** A login for Redis or PostgreSQL. On Kubernetes, the password is the bearer token. */
export interface Credentials {
    /** The user. Default, also if it is empty or `null`: the URL's. */
    username?: string | null | undefined;
    /** The password, or an access token. */
    password: string;
}

/**
 * Returns the current login. The message of an error that it throws is logged, so it must not contain a secret.
 *
 * @example
 * ```ts
 * import { readFile } from "node:fs/promises";
 * import { connect } from "fencelock";
 *
 * const credentials = async () => ({ password: (await readFile("/run/secrets/token", "utf8")).trim() });
 * const client = await connect(process.env.FENCELOCK_URL, { credentials, lazy: true });
 * await client.close();
 * ```
 */
export type CredentialsFunction = () => Credentials | PromiseLike<Credentials>;

/** The functions by number. The references are weak, as a function that refers to its client would keep that from being collected. */
const functions = new Map<number, WeakRef<CredentialsFunction>>();
const numbers = new WeakMap<CredentialsFunction, number>();
const collected = new FinalizationRegistry((number: number) => functions.delete(number));
let lastNumber = 0;

/** Returns the number by which the engine asks for a function. The caller has to keep the function reachable. @internal */
export function registerCredentials(get: CredentialsFunction): number {
    let number = numbers.get(get);
    if (number === undefined) {
        number = ++lastNumber;
        numbers.set(get, number);
        functions.set(number, new WeakRef(get));
        collected.register(get, number);
    }
    return number;
}

/** Calls the function of a request, and reports its result or its failure. The promise never rejects. @internal */
export async function respondWithCredentials(request: CredentialsRequest): Promise<void> {
    try {
        const get = functions.get(request.source)?.deref();
        if (get === undefined) {
            throw new Error("its client was garbage-collected");
        }
        const { username, password } = checkCredentials(await get());
        request.resolve(username ?? "", password);
    } catch (error) {
        request.reject(describeFailure(error));
    }
}

/** Validates a function's result. The errors show none of its values. */
function checkCredentials(result: unknown): Credentials {
    const { username, password, user } = Object(result) as Record<string, unknown>;
    // Ignoring `user` would log in as the URL's user.
    const isMisnamed = user !== undefined && username === undefined;
    if (typeof password !== "string" || typeof (username ?? "") !== "string" || isMisnamed) {
        throw new Error("its result is not { username, password } with strings");
    }
    return { username: username as Credentials["username"], password };
}

function describeFailure(error: unknown): string {
    const { name, message } = Object(error) as Partial<Error>;
    // The message of `JSON.parse` quotes its input, which is the secret.
    if (name === "SyntaxError") {
        return "it threw a SyntaxError";
    }
    return typeof message === "string" ? message : "it threw a value that is no Error";
}
