import { type Address, type Connection, type ConnectionHandler, type TlsSettings } from "./runner.js";
export declare function checkTls({ verify, ca, cert, key }: TlsSettings): void;
export declare function dial(address: Address, handler: ConnectionHandler): Connection;
