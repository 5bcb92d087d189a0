// The clients of the recipes. Node runs the recipes as they are. For `tsc`, set `rewriteRelativeImportExtensions`.

import { connect } from "fencelock";
import { Redis } from "ioredis";

export const redis = new Redis(process.env.REDIS_URL as string, { commandTimeout: 5000, maxRetriesPerRequest: 0 });
redis.on("error", (error) => console.warn(`Redis: ${error.message}`));
export const locks = await connect(process.env.FENCELOCK_URL, { lazy: true });
