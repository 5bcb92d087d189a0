/** Turns a `credentialsProvider` of node-redis into a credentials function. */

import type { Credentials, CredentialsFunction } from "../engine/credentials.js";

interface BasicAuth {
    username?: string | undefined;
    password?: string | undefined;
}

/** The two kinds of providers, as far as fencelock uses them. @internal */
export type CredentialsProvider =
    | { type: "async-credentials-provider"; credentials(): Promise<BasicAuth> }
    | {
          type: "streaming-credentials-provider";
          subscribe(listener: { onNext(): void; onError(): void }): Promise<[BasicAuth, { dispose(): void }]>;
      };

/** One function for each provider, so that Redis clients with the same provider share a fencelock client. */
const functions = new WeakMap<CredentialsProvider, CredentialsFunction>();

/** The source of the providers that node-redis makes for a fixed login: from its options, and from its URL. */
const FIXED_LOGIN = /^async \(\) => \(\{\s*username: (options\.username,|username \? decodeURIComponent\()/;

/**
 * Whether node-redis has made this provider itself, for a fixed login. Nothing but its source sets it apart. If a minifier has changed
 * that, the provider is taken over, and returns the same login.
 *
 * @internal
 */
export function isFixedLogin(provider: CredentialsProvider): boolean {
    return "credentials" in provider && FIXED_LOGIN.test(String(provider.credentials));
}

/** Returns the function that asks this provider. @internal */
export function functionOf(provider: CredentialsProvider): CredentialsFunction {
    return functions.getOrInsert(provider, async () => toCredentials(await ask(provider)));
}

async function ask(provider: CredentialsProvider): Promise<BasicAuth> {
    if (provider.type === "async-credentials-provider") {
        return await provider.credentials();
    }
    // A subscription begins with the current login. Ending it at once leaves nothing that could outlive the client.
    const [current, subscription] = await provider.subscribe({ onNext: () => undefined, onError: () => undefined });
    subscription.dispose();
    return current;
}

function toCredentials({ username, password }: BasicAuth): Credentials {
    // A server without a password accepts an empty one only together with a user.
    return password ? { username, password } : { username: username || "default", password: "" };
}
