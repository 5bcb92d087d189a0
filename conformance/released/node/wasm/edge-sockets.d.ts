import { type Dial } from "./runner.js";
interface Socket {
    readonly opened: Promise<unknown>;
    readonly readable: ReadableStream<Uint8Array>;
    readonly writable: WritableStream<Uint8Array>;
    close(): Promise<void>;
}
export type Connect = (address: {
    hostname: string;
    port: number;
}, options: {
    secureTransport: "on" | "off";
    allowHalfOpen: false;
}) => Socket;
export declare function createDial(connect: Connect): Dial;
export {};
