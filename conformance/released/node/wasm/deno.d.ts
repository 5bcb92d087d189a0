export declare function onDenoCrash(call: () => void): void;
