export { ServerProcess };
export type Addresses = {
    endpoint: string;
    redis: string;
    etcd: string;
};
/** @typedef {{ endpoint: string, redis: string, etcd: string }} Addresses */
declare class ServerProcess {
    #private;
    /** @param {import("./program.cjs").Program} program */
    constructor({ path, origin }: import("./program.cjs").Program);
    /** Waits for the server's addresses. From then on, it does not keep this process running. @returns {Promise<Addresses>} */
    ready(timeoutMs?: number): Promise<Addresses>;
    /** Only the first call reports a failure. */
    stop(timeoutMs?: number): Promise<void>;
}
