// Tests the native module on hosts with few means: no CAs of the system, or a limit on the address space.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { closedPort, HANG_LIMIT, PACKAGE, startServer } from "./server.mjs";

function outputOf(program: string, variables: Record<string, string> = {}): string {
    const env = { ...process.env, FENCELOCK_MODULE: "native", ...variables };
    const options = { cwd: PACKAGE, env, timeout: HANG_LIMIT, stdio: "pipe" } as const;
    return String(execFileSync(process.execPath, ["-e", program], options)).trim();
}

const NEW_CERTIFICATE = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2";
const SIGNED = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:false";

for (const [kind, signing, trusted] of [
    ["a CA", SIGNED, "ca.pem"],
    ["a self-signed certificate", "", "server.pem"],
] as const) {
    test(`${kind} in NODE_EXTRA_CA_CERTS is trusted, unless tls_ca replaces it`, async (t) => {
        const folder = mkdtempSync(join(tmpdir(), "fencelock-cas-"));
        t.after(() => rmSync(folder, { recursive: true }));
        const file = (name: string) => join(folder, name);
        const extras = { ca: "", other: "", server: `-addext subjectAltName=IP:127.0.0.1 ${signing}` };
        for (const [name, extra] of Object.entries(extras)) {
            const words = `${NEW_CERTIFICATE} -keyout ${name}.key -out ${name}.pem -subj /CN=${name} ${extra}`;
            execFileSync("openssl", words.trim().split(" "), { cwd: folder, stdio: "pipe" });
        }
        const port = await closedPort();
        const identity = ["--tls-cert-file", file("server.pem"), "--tls-key-file", file("server.key")];
        t.after((await startServer("--tls-port", `${port}`, "--tls-auth-clients", "no", ...identity)).stop);
        const connectWith = (extra: string, query = "") =>
            outputOf('require("fencelock").connect().then(() => "connected", String).then(console.log)', {
                FENCELOCK_URL: `rediss://127.0.0.1:${port}${query}`,
                NODE_EXTRA_CA_CERTS: file(extra),
                SSL_CERT_FILE: file("missing"),
                SSL_CERT_DIR: file("missing"),
            });
        const rejected = /^UnavailableError.*certificate/;
        assert.equal(connectWith(trusted), "connected");
        assert.match(connectWith(trusted, `?tls_ca=${encodeURIComponent(file("other.pem"))}`), rejected);
        assert.match(connectWith(trusted, "?tls_server_name=other.test"), rejected);
        // Without Node's built-in CAs, this would be an InvalidArgumentError.
        assert.match(connectWith("missing"), rejected);
    });
}

if (process.platform === "linux") {
    test("the first lock reserves little address space", () => {
        const megabytes = outputOf(`
            const reserved = () => /VmData:\\s*(\\d+)/.exec(fs.readFileSync("/proc/self/status"))[1] / 1024;
            const before = reserved();
            const report = () => console.log(String(reserved() - before));
            require("fencelock").connect("memory:").then((client) => client.lock("a").using(report));`);
        assert.ok(Number.parseFloat(megabytes) < 256, megabytes);
    });
}
