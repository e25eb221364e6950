export { Network };
import { Connection } from "./connection.cjs";
import { HEADER, Home } from "./home.cjs";
declare class Network {
    #private;
    home: Home;
    /**
     * @param {string[]} endpoints
     * @param {{ credentials: import("./credentials.cjs").Secrets | undefined, discover: boolean }} options
     */
    constructor(endpoints: string[], { credentials, discover }: {
        credentials: import("./credentials.cjs").Secrets | undefined;
        discover: boolean;
    });
    get hasOneMember(): boolean;
    close(): void;
    /** A call begins. Until `leave`, the connections stay open. */
    enter(): void;
    leave(): void;
    /**
     * A connection to the server to ask. Waits until there is one.
     * @param {boolean} isAnyRight whether it need not be the leader
     * @param {import("./waiting.cjs").Limit} limit
     */
    pick(isAnyRight: boolean, limit: import("./waiting.cjs").Limit): Promise<Connection>;
    /** The same without waiting: nothing if there is no connection. @param {boolean} isAnyRight */
    pickOpen(isAnyRight: boolean): "" | Connection | undefined;
    /** Learns from a request that failed. @param {Connection} connection @param {unknown} error */
    learn(connection: Connection, error: unknown): void;
}
