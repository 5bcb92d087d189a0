/** Lists the CAs that Node trusts, for the native module, which by itself knows only the system's. */

/** Common URLs that never use TLS. Their programs are spared the time to load `node:tls`. */
const WITHOUT_TLS = /^(redis|valkey|file|memory):/;

let listed: readonly string[] | undefined;

/** Returns Node's CAs in PEM; none if the URL needs none, or if the last call has returned the same. @internal */
export function newCasFor(url: string): string[] {
    if (WITHOUT_TLS.test(url)) {
        return [];
    }
    const tls: typeof import("node:tls") = require("node:tls");
    const earlier = listed;
    // Node returns the same array until the program calls `setDefaultCACertificates`.
    listed = tls.getCACertificates("default");
    return listed === earlier ? [] : [...listed];
}
