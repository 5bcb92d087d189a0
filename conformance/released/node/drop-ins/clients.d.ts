import { type Client } from "../client.js";
import { type RedisClient } from "../redis-clients.js";
export type AnyClient = RedisClient | Client;
