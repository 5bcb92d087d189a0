/** Connections over `node:net` and `node:tls`. */

import { createPrivateKey, X509Certificate } from "node:crypto";
import { connect, isIP, type NetConnectOpts, type Socket } from "node:net";
import * as tls from "node:tls";
import { clearInterval, queueMicrotask, setInterval } from "../base/globals.js";
import { messageOf } from "./instance.js";
import { type Address, Cause, type Connection, type ConnectionHandler, type TlsSettings } from "./runner.js";
import { lookupOptions, noteSilence } from "./silent-addresses.js";

const NEXT_ADDRESS_DELAY_MS = 250;
/** With `probes_often`, the time between TCP handshakes that get no answer. Most kernels repeat their own only after 1, 3 and 7 s. */
const NEXT_HANDSHAKE_DELAY_MS = 900;
const KEEP_ALIVE_MS = 30_000;
/** With `probes_often`, the idle time before a keepalive probe, and the time between probes. */
const PROBE_INTERVAL_MS = 1000;
/** How many of those probes may be lost, so that a brief network split ends no connection. */
const PROBE_COUNT = 60;
const READ_BUFFER_SIZE = 65_536;

/** Whether to use `onread`, which passes received bytes to the module without the overhead of streams. */
const usesOnread = process.versions.bun === undefined && process.versions.deno === undefined;

/** Maps the error codes of OpenSSL and Node to causes. The first match wins. */
const CAUSES: [RegExp, number][] = [
    [/ALTNAME/, Cause.OTHER_NAME],
    [/EXPIRED|NOT_YET_VALID/, Cause.OUT_OF_DATE],
    [/SELF_SIGNED|UNABLE_TO_(GET_ISSUER|VERIFY)|CERT_UNTRUSTED/, Cause.UNKNOWN_CA],
    [/ALERT_PROTOCOL_VERSION|UNSUPPORTED_PROTOCOL|NO_PROTOCOLS/, Cause.NO_COMMON_VERSION],
    [
        /ALERT_(UNKNOWN_CA|CERTIFICATE|BAD_CERTIFICATE|UNSUPPORTED_CERTIFICATE|HANDSHAKE|ACCESS)/,
        Cause.CLIENT_CERTIFICATE,
    ],
    [/^(CERT|CRL|INVALID_(CA|PURPOSE)|PATH_LENGTH|HOSTNAME)|_CERT/, Cause.BAD_CERTIFICATE],
    [/^(ERR_SSL|EPROTO|ECONNRESET)/, Cause.NO_TLS],
];

function causeOf(error: NodeJS.ErrnoException | undefined): number {
    const code = error?.code ?? "";
    return CAUSES.find(([names]) => names.test(code))?.[1] ?? Cause.NETWORK;
}

let cachedCas: string[] | undefined;

/** Returns the default CAs: the runtime's and the system's. */
function defaultCas(): string[] {
    cachedCas ??= [...tls.getCACertificates("default"), ...tls.getCACertificates("system")];
    return cachedCas;
}

/** Returns the first PEM block whose label ends so. Deno reads only a file's first block, and a file may hold both kinds. */
function findPem(text: string, label: string): string {
    return new RegExp(`-----BEGIN [A-Z ]*${label}-----[^]*?-----END [A-Z ]*${label}-----`).exec(text)?.[0] ?? text;
}

/** Throws if the default CAs are needed but not available, or if the client's key is not that of its certificate. */
export function checkTls({ verify, ca, cert, key }: TlsSettings): void {
    try {
        if (ca === undefined && verify !== "none") {
            defaultCas();
        }
    } catch (error) {
        throw new Error(`the system's CAs can't be read: ${messageOf(error)}; allow that, or give the CA as tls_ca`);
    }
    try {
        if (cert !== undefined && key !== undefined) {
            const certificate = new X509Certificate(findPem(cert, "CERTIFICATE"));
            if (!certificate.checkPrivateKey(createPrivateKey(findPem(key, "PRIVATE KEY")))) {
                throw new Error("the key does not match the certificate");
            }
        }
    } catch (error) {
        const advice = "give a certificate and the key that belongs to it";
        throw new Error(`tls_cert and tls_key can't be used: ${messageOf(error)}; ${advice}`);
    }
}

function connectTls(socket: Socket, settings: TlsSettings): tls.TLSSocket {
    const { server_name: name, verify } = settings;
    return tls.connect({
        socket,
        // SNI does not allow IP addresses.
        ...(settings.no_sni || /^[\d.]+$|:/.test(name) ? {} : { servername: name }),
        ...(settings.alpn === undefined ? {} : { ALPNProtocols: [settings.alpn] }),
        ...(settings.max_version === "1.2" ? { maxVersion: "TLSv1.2" } : {}),
        checkServerIdentity: (_, certificate) =>
            verify === "full" ? tls.checkServerIdentity(name, certificate) : undefined,
        minVersion: settings.min_version === "1.3" ? "TLSv1.3" : "TLSv1.2",
        rejectUnauthorized: verify !== "none",
        ca: settings.ca ?? (verify === "none" ? undefined : defaultCas()),
        cert: settings.cert,
        key: settings.key,
    });
}

class SocketConnection implements Connection {
    /** The plain socket, or the TLS socket that wraps it. The `close` of a replaced socket is ignored. */
    #socket: Socket;
    /** The socket below any TLS. Node and Deno can reset only this one, so TLS never opens its own. */
    #plain: Socket;
    /** The sockets whose TCP handshakes are running. The first that connects or fails becomes `#plain`. */
    readonly #handshakes = new Set<Socket>();
    #handshakeTimer: NodeJS.Timeout | undefined;
    /** The IP address that has accepted this connection, until it answers. */
    #unanswered: string | undefined;
    readonly #address: Address;
    readonly #onData = (bytes: Uint8Array) => {
        this.#unanswered = undefined;
        this.handler.onData(bytes);
    };

    constructor(
        address: Address,
        readonly handler: ConnectionHandler,
    ) {
        this.#address = address;
        this.#plain = this.#socket = this.#beginHandshake();
        if (address.probes_often) {
            // The handshake begins only after the look-up. Further look-ups would just queue up behind a slow one.
            if (isIP(address.host ?? "")) {
                this.#repeatHandshakes();
            } else {
                this.#plain.once("lookup", () => this.#repeatHandshakes());
            }
        }
    }

    /** Begins further handshakes until one ends. The earlier ones go on, as a slow link may still answer them. */
    #repeatHandshakes(): void {
        if (this.#handshakes.size > 0) {
            this.#handshakeTimer = setInterval(() => this.#beginHandshake(), NEXT_HANDSHAKE_DELAY_MS).unref();
        }
    }

    /** Continues with this socket, and abandons the other handshakes. Does nothing once a socket is chosen. */
    #choose(socket: Socket): void {
        if (this.#handshakes.delete(socket)) {
            this.#plain = this.#socket = socket;
            clearInterval(this.#handshakeTimer);
            for (const other of this.#handshakes) {
                other.destroy();
            }
            this.#handshakes.clear();
        }
    }

    #beginHandshake(): Socket {
        const address = this.#address;
        const options = {
            ...(address.path === undefined ? { host: address.host, port: address.port } : { path: address.path }),
            noDelay: true,
            keepAlive: true,
            keepAliveInitialDelay: KEEP_ALIVE_MS,
            autoSelectFamily: true,
            autoSelectFamilyAttemptTimeout: NEXT_ADDRESS_DELAY_MS,
            ...lookupOptions(address),
        } as NetConnectOpts;
        let socket: Socket;
        if (usesOnread && address.tls === undefined) {
            const callback = (length: number, buffer: Uint8Array) => {
                this.#onData(buffer.subarray(0, length));
                return true;
            };
            socket = connect({ ...options, onread: { buffer: new Uint8Array(READ_BUFFER_SIZE), callback } });
        } else {
            socket = connect(options).on("data", this.#onData);
        }
        this.#handshakes.add(socket);
        socket.once("error", () => this.#choose(socket));
        this.#watch(socket, false, () => {
            this.#choose(socket);
            if (address.probes_often) {
                // Bun, and Node before 26.4, always probe ten times, a second apart. Deno keeps the system's interval and count.
                socket.setKeepAlive(true, PROBE_INTERVAL_MS, PROBE_INTERVAL_MS, PROBE_COUNT);
            }
            this.#unanswered = socket.remoteAddress;
            if (address.tls === undefined) {
                this.handler.onOpen();
            } else {
                this.#wrapInTls(address.tls, () => this.handler.onOpen());
            }
        });
        return socket;
    }

    #noteEnd(): void {
        if (this.#unanswered !== undefined) {
            noteSilence(this.#address, this.#unanswered);
            this.#unanswered = undefined;
        }
    }

    /** Reports when a socket opens, and when it closes if it is the current one by then. */
    #watch(socket: Socket, isTls: boolean, onOpen: () => void): void {
        // Only pending operations keep the process alive.
        socket.unref();
        let isOpen = false;
        let error: NodeJS.ErrnoException | undefined;
        socket.once(isTls ? "secureConnect" : "connect", () => {
            isOpen = true;
            onOpen();
        });
        socket.on("error", (failed) => {
            error = failed;
        });
        // A server that has only closed its own direction would still get the unsent requests.
        socket.on("end", () => {
            if (isOpen && socket === this.#socket) {
                this.reset();
            }
        });
        socket.on("close", () => {
            if (socket === this.#socket) {
                this.#noteEnd();
                // A server may reject the client's certificate after the handshake, so an open socket can still have a TLS error.
                const cause = isTls ? causeOf(error) : Cause.NETWORK;
                this.handler.onBroken(
                    isOpen && cause === Cause.NO_TLS ? Cause.NETWORK : cause,
                    error?.message || error?.code || "the server closed the connection",
                );
            }
        });
    }

    startTls(settings: TlsSettings): void {
        this.#wrapInTls(settings, (socket) =>
            this.handler.onTlsStarted(socket.getPeerCertificate()?.raw ?? new Uint8Array(), socket.alpnProtocol || ""),
        );
    }

    #wrapInTls(settings: TlsSettings, onHandshake: (socket: tls.TLSSocket) => void): void {
        const plain = this.#plain.off("data", this.#onData);
        try {
            const socket = connectTls(plain, settings).on("data", this.#onData);
            this.#socket = socket;
            this.#watch(socket, true, () => onHandshake(socket));
        } catch (error) {
            // Setting up TLS throws for an unreadable key, for example.
            queueMicrotask(() => this.handler.onBroken(Cause.OTHER, messageOf(error)));
            plain.destroy();
        }
    }

    write(bytes: Uint8Array): void {
        this.#socket.write(bytes);
    }

    close(): void {
        this.#choose(this.#plain);
        this.#noteEnd();
        this.#socket.destroy();
    }

    reset(): void {
        // A socket that still connects has sent nothing, and Node leaks one that is reset during its shutdown.
        if (!(this.#plain.connecting || this.#plain.destroyed || this.#socket.writableEnded)) {
            try {
                this.#noteEnd();
                // Node would emit the `close` of a TLS socket within this call, if that socket were destroyed now.
                this.#plain.resetAndDestroy().once("close", () => this.close());
                return;
            } catch {
                // A Unix socket has no reset, and older runtimes may lack it. The close still drops the runtime's own buffer.
            }
        }
        this.close();
    }
}

export function dial(address: Address, handler: ConnectionHandler): Connection {
    return new SocketConnection(address, handler);
}
