/** Sends a script by the program's client of ioredis, iovalkey or node-redis, without importing these packages. */

import { InvalidArgumentError, UnavailableError } from "../base/error.js";
import { kindOf, type RedisClient, refuseClient, type UntypedFields } from "./clients.js";

/** The arguments of `EVAL` or `EVALSHA`: the script, the number of keys, at least one key, and the script's arguments. @internal */
export type ScriptArguments = (string | Uint8Array)[];

/** Sends a script, and returns its reply. With `asBuffers`, the reply's strings are not decoded. @internal */
export type SendScript = (command: "eval" | "evalsha", args: ScriptArguments, asBuffers: boolean) => Promise<unknown>;

const FIRST_KEY = 2;

/** The options by which node-redis returns buffers: in version 4, and later by the first bytes of RESP's two types of strings. */
const bufferOptions = () => ({ returnBuffers: true, typeMapping: { 36: Buffer, 43: Buffer } });

/**
 * Returns the function that sends scripts by this client.
 *
 * @param lock The lock's name, for errors.
 * @throws {InvalidArgumentError} The client is of no known kind, or adds a prefix to keys.
 * @internal
 */
export function scriptSender(given: RedisClient, lock: string): SendScript {
    const client: UntypedFields = Object(given);
    const kind = kindOf(given) ?? ("totalClients" in client ? "node-redis" : undefined);
    if (kind === undefined) {
        const advice = "give the client of ioredis, iovalkey or node-redis itself: run() is already atomic";
        refuseClient("is a pipeline, a transaction, a mock or of another library", advice);
    }
    const prefix = kind === "node-redis-3" ? client.options.prefix : (client._keyPrefix ?? client.options?.keyPrefix);
    if (prefix?.length > 0) {
        const advice = "give fenced() a client without a prefix, and write whole keys in the commands";
        refuseClient("adds a prefix to keys, which it can't do inside a script", advice);
    }
    switch (kind) {
        case "ioredis":
        case "ioredis-cluster":
            return ioredisSender(client, lock);
        case "node-redis-3":
            return nodeRedis3Sender(client);
        case "node-redis": {
            const modern = client.options?.legacyMode ? client.v4 : client;
            return (command, args, asBuffers) =>
                modern.sendCommand([command, ...args], asBuffers ? bufferOptions() : undefined);
        }
        case "node-redis-sentinel":
            return (command, args, asBuffers) =>
                client.sendCommand(false, [command, ...args], asBuffers ? bufferOptions() : undefined);
        case "node-redis-cluster":
            return (command, args, asBuffers) =>
                client.sendCommand(args[FIRST_KEY], false, [command, ...args], asBuffers ? bufferOptions() : undefined);
    }
}

function nodeRedis3Sender(client: UntypedFields): SendScript {
    return (command, args, asBuffers) => {
        if (asBuffers && !client.options.return_buffers) {
            throw new InvalidArgumentError("runBuffer() needs the option return_buffers in node-redis 3; set it");
        }
        return new Promise((resolve, reject) => {
            client.sendCommand(command, args, (error: unknown, reply: unknown) =>
                error ? reject(error) : resolve(reply),
            );
        });
    };
}

function ioredisSender(client: UntypedFields, lock: string): SendScript {
    // `call` builds a command of the client's own library, and passes it to the `sendCommand` of its `this`.
    const standIn = {
        options: { showFriendlyErrorStack: client.options.showFriendlyErrorStack },
        sendCommand: (command: IoredisCommand) => sendOnce(client, command, lock),
    };
    return (command, args, asBuffers) => (asBuffers ? client.callBuffer : client.call).call(standIn, command, args);
}

/** The members of ioredis's `Command` that `sendOnce` replaces. */
interface IoredisCommand {
    toWritable(socket: unknown): unknown;
    reject(error: Error): void;
}

/**
 * Sends a command of ioredis at most once. After a broken connection, ioredis writes unanswered commands again, and has no option
 * for a single one. It expects a reply for each write, so a `PING` takes the place of the repetition.
 */
function sendOnce(client: UntypedFields, command: IoredisCommand, lock: string): Promise<unknown> {
    const { toWritable, reject } = command;
    let mayHaveRun = false;
    command.toWritable = (socket) => {
        if (!mayHaveRun) {
            mayHaveRun = true;
            return toWritable.call(command, socket);
        }
        const message =
            "the Redis client's connection broke, and the fenced commands may have run; read the data before you repeat them";
        reject.call(command, new UnavailableError(message, { lock, ambiguous: true }));
        return "*1\r\n$4\r\nPING\r\n";
    };
    const reply = client.sendCommand(command);
    // A cluster has now put its handling of redirects into `reject`. A command that a server has refused may be sent again.
    const handleError = command.reject;
    command.reject = (error) => {
        mayHaveRun &&= error.name !== "ReplyError";
        handleError.call(command, error);
    };
    return reply;
}
