/** Lists the CAs that Node trusts, for the native module, which by itself knows only the system's. */

import { readFileSync } from "node:fs";

/** Common URLs that never use TLS. Their programs are spared the time to load `node:tls`. */
const WITHOUT_TLS = /^(redis|valkey|file|memory):/;

interface Tls {
    readonly rootCertificates: readonly string[];
    readonly getCACertificates?: (kind: "default") => readonly string[];
}

let listed: readonly string[] | undefined;

/** Returns Node's CAs in PEM; none if the URL needs none, or if the last call has returned the same. @internal */
export function newCasFor(url: string): string[] {
    if (WITHOUT_TLS.test(url)) {
        return [];
    }
    const tls: Tls = require("node:tls");
    const earlier = listed;
    // Node returns the same array until the program calls `setDefaultCACertificates`.
    listed = tls.getCACertificates?.("default") ?? listed ?? [...bundledCas(tls), ...extraCas()];
    return listed === earlier ? [] : [...listed];
}

/** Returns the CAs that are built into Node, unless a flag has turned them off. Node has no call for this before 22.15. */
function bundledCas(tls: Tls): readonly string[] {
    const flags = [...process.execArgv, ...(process.env.NODE_OPTIONS?.split(" ") ?? [])];
    return flags.includes("--use-openssl-ca") ? [] : tls.rootCertificates;
}

function extraCas(): string[] {
    const path = process.env.NODE_EXTRA_CA_CERTS;
    try {
        return path ? [readFileSync(path, "utf8")] : [];
    } catch {
        // Node itself warns of a file that it can't read, and goes on without it.
        return [];
    }
}
