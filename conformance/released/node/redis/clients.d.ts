export interface RedisClient {
    sendCommand(...given: never[]): unknown;
}
