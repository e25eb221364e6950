export { run };
export { runWhenTrue };
export type Condition = import("./data.cjs").Condition;
export type Operation = import("./data.cjs").Operation;
export type CallOptions = import("./client.cjs").CallOptions;
export type TransactionResult = import("./client.cjs").TransactionResult;
export type Writer = {
    write: (method: string, message: any, options: CallOptions) => Promise<any>;
    answer: <T>(answer: T) => Promise<T>;
    atOnce: Writer;
    pinned: Writer;
    home: import("./home.cjs").Home;
};
export type Transaction = {
    conditions: Condition[];
    then: Operation[];
    otherwise: Operation[];
    waitMs?: number;
};
/**
 * Runs a transaction once.
 * @param {Writer} calls
 * @param {Transaction} transaction
 * @param {CallOptions} options
 * @returns {Promise<TransactionResult>}
 */
declare function run(calls: Writer, transaction: Transaction, options: CallOptions): Promise<TransactionResult>;
/**
 * Runs a transaction once its conditions hold, or after `waitMs` whether they do or not.
 * @param {Writer} calls
 * @param {Transaction} transaction
 * @param {number} waitMs
 * @param {CallOptions} options
 */
declare function runWhenTrue(calls: Writer, transaction: Transaction, waitMs: number, options: CallOptions): Promise<import("./client.cjs").TransactionResult>;
