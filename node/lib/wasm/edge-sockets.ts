/** Connections over `cloudflare:sockets`, for edge workers. */

import { type Address, Cause, type Connection, type ConnectionHandler, type Dial } from "./runner.js";

/** The members of a Cloudflare socket that this file uses. */
interface Socket {
    readonly opened: Promise<unknown>;
    readonly readable: ReadableStream<Uint8Array>;
    readonly writable: WritableStream<Uint8Array>;
    close(): Promise<void>;
}

export type Connect = (
    address: { hostname: string; port: number },
    options: { secureTransport: "on" | "off"; allowHalfOpen: false },
) => Socket;

async function readLoop(socket: Socket, handler: ConnectionHandler): Promise<void> {
    await socket.opened;
    handler.onOpen();
    for await (const bytes of socket.readable) {
        handler.onData(bytes);
    }
}

/** Returns why an edge worker can't connect to this address; `undefined` if it can. */
function findUnsupported({ host, path, tls }: Address): string | undefined {
    if (path !== undefined) {
        return "edge workers have no Unix sockets";
    }
    if (tls?.ca !== undefined || tls?.cert !== undefined || tls?.verify === "none") {
        return "edge workers choose the certificates themselves; leave tls_ca, tls_cert and danger_accept_invalid_certs out";
    }
    if (tls !== undefined && (tls.server_name !== host || tls.min_version === "1.3")) {
        return "edge workers choose name and version of TLS themselves; leave tls_server_name and tls_min_version out";
    }
    return undefined;
}

export function createDial(connect: Connect): Dial {
    return (address, handler): Connection => {
        const unsupported = findUnsupported(address);
        if (unsupported !== undefined) {
            queueMicrotask(() => handler.onBroken(Cause.NETWORK, unsupported));
            return { write: () => undefined, close: () => undefined };
        }
        const { host: hostname = "", port = 0, tls } = address;
        const options = { secureTransport: tls ? "on" : "off", allowHalfOpen: false } as const;
        const socket = connect({ hostname, port }, options);
        const writer = socket.writable.getWriter();
        let reason = "the server closed the connection";
        const end = () => handler.onBroken(Cause.NETWORK, reason);
        const fail = (error: unknown) => {
            reason = error instanceof Error ? error.message : String(error);
        };
        readLoop(socket, handler).catch(fail).then(end);
        return {
            // A failed write also ends the read loop, which reports the connection as broken.
            write: (bytes) => void writer.write(bytes).catch(fail),
            close: () => void socket.close().catch(fail),
        };
    };
}
