// fencelock for Node, at its defaults (TTL 10 s, renewed).

import { connect } from "../../../node/dist/index.mjs";
import { described, nothing, serve, url } from "./serve.mjs";

const client = await connect(url);
const lock = described((name) => client.lock(name, { ttl: 10_000 }));
const unconfirmed = described((name) => client.lock(name, { confirmRelease: false }));
await serve(
    "fencelock-node",
    (name) => lock(name).acquire(),
    (lease) => lease.release(),
    {
        fresh: (name) => client.lock(name).using(nothing),
        keep: {
            take: (name, ttl) => client.lock(name, { ttl }).acquire(),
            isHeld: (lease) => lease.isHeld(),
        },
        scope: async (name) => {
            await using _ = await unconfirmed(name).acquire();
        },
        end: () => client.close(),
    },
);
