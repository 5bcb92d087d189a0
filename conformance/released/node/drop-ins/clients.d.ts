import { type Client } from "../api/client.js";
import { type RedisClient } from "../redis/clients.js";
export type AnyClient = RedisClient | Client;
