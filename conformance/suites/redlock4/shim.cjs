// Points the tests at the drop-in, and their clients at the private server.

const Redlock = require("fencelock/redlock4");
const ioredis = require("ioredis");
const redis = require("redis");

const server = { host: "127.0.0.1", port: Number(process.env.REDIS_PORT) };
Object.assign(ioredis.defaultOptions, server);
const { createClient } = redis;
redis.createClient = (options) => createClient({ ...options, ...server });

// The tests call the constructor while they load. Its refusal of several clients fails only the tests that use them.
module.exports = new Proxy(Redlock, {
    construct(_, [clients, options]) {
        try {
            return new Redlock(clients, options);
        } catch (error) {
            if (clients.length < 2) {
                throw error;
            }
            const refuse = () => {
                throw error;
            };
            return new Proxy({}, { get: refuse });
        }
    },
});
