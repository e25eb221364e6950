// Refuses the calls that the function of an update or transaction makes outside of `tx`.
//
// While such a function runs, neither it nor a task that it has started can read or write through the client of the transaction. The commit
// would not cover that call, and each conflict would repeat it.
//
// For example, a function of client A starts a timer of 50 ms, and returns after 20 ms. At 10 ms, its `A.put` throws, but `B.put` of another
// client works. So does an `A.put` of unrelated code. At 50 ms, the `A.put` of the timer works too, because the function has ended.
//
// An async function is recognized by `AsyncLocalStorage`. A synchronous one needs only a variable, because nothing else runs meanwhile.

"use strict";

const { AsyncLocalStorage } = require("node:async_hooks");
const { refuseMore, requireFunction } = require("./arguments.cjs");

/**
 * One run of an async function. `owner` identifies its client, with all that share the connections. `outer` is the run that has started this
 * one, if transactions are nested.
 * @typedef {{ owner: object, isOver: boolean, outer: Run | undefined }} Run
 */

/** @type {AsyncLocalStorage<Run | undefined>} */
const runs = new AsyncLocalStorage();
/** How many async functions are running. While it is 0, calls skip the lookup in `runs`. */
let runCount = 0;
/** The owner of the synchronous function that is running. @type {object | undefined} */
let synchronousOwner;

/** Marks a synchronous function while it runs. @template T, R @param {object | undefined} owner @param {(argument: T) => R} change @param {T} argument */
function runSynchronous(owner, change, argument) {
  const outer = synchronousOwner;
  synchronousOwner = owner;
  try {
    return change(argument);
  } finally {
    synchronousOwner = outer;
  }
}

/** Marks the async function of one attempt, and the tasks that it starts, until it ends. */
class AsyncFunction {
  /** @type {Run | undefined} */
  #run;

  /** @template R @param {object} owner @param {() => R} change */
  async run(owner, change) {
    this.#run = { owner, isOver: false, outer: activeRun(runs.getStore()) };
    runCount += 1;
    try {
      // The function may return a scan, which starts only when it is awaited. That must happen inside the run, too.
      return await runs.run(this.#run, async () => await change());
    } finally {
      this.end();
    }
  }

  /** Removes the mark. The transaction also calls this after a timeout, because its function may never return. */
  end() {
    if (!this.#run || this.#run.isOver) return;
    this.#run.isOver = true;
    runCount -= 1;
  }
}

/** The innermost run that is not over. @param {Run | undefined} run @returns {Run | undefined} */
const activeRun = (run) => (run?.isOver ? activeRun(run.outer) : run);

/** Whether the running code belongs to a function of this owner. @param {object} owner */
function isInFunctionOf(owner) {
  let run = activeRun(runs.getStore());
  while (run && run.owner !== owner) run = activeRun(run.outer);
  return run !== undefined || owner === synchronousOwner;
}

/** The code of the errors for calls that a function must not make. */
const CODE = "RAFTMAP_TRANSACTION";

/** @param {string} call @param {string} replacement */
function refusal(call, replacement) {
  const problem = `${call} is no part of the transaction whose function calls it: the commit would not cover it, and each conflict would repeat it`;
  const where = synchronousOwner ? " in client.transact((tx) => ...)" : "";
  return Object.assign(new Error(`${problem}. Use ${replacement}${where}, or outsideTransaction(() => ...) if you mean it`), { code: CODE });
}

/**
 * Wraps methods, so that they throw inside a transaction of their own client. They throw at once, because a function that does not await
 * the call would miss a rejection, and commit.
 * @template {object} T
 * @param {T} prototype
 * @param {string} name what the manual calls such an object
 * @param {(object: T) => object} ownerOf
 * @param {{ [Method in keyof T]?: string }} replacements what to use instead of each method
 */
function refuseInTransactions(prototype, name, ownerOf, replacements) {
  for (const key of Reflect.ownKeys(replacements)) {
    const method = /** @type {Function} */ (Reflect.get(prototype, key));
    const call = typeof key === "string" ? `${name}.${key}` : `${name}[${key.description}]`;
    /** @this {T} */
    function checked() {
      if ((runCount > 0 || synchronousOwner) && isInFunctionOf(ownerOf(this))) {
        // `refuseNested` refuses a nested update or transaction itself. Our advice would be wrong: `outsideTransaction` does not allow these.
        const isNested = synchronousOwner && (key === "update" || key === "transact") && [...arguments].some((given) => typeof given === "function");
        if (!isNested) throw refusal(call, `${Reflect.get(replacements, key)}`);
      }
      return Reflect.apply(method, this, arguments);
    }
    Object.defineProperties(checked, { name: { value: method.name }, length: { value: method.length } });
    Object.defineProperty(prototype, key, { value: checked });
  }
}

/**
 * Runs an action whose calls are meant to be no part of the surrounding update or transaction. They take effect at once, stay if the
 * transaction fails, and are repeated each time its function runs.
 *
 * Without it, such a call throws an `Error` with the code `RAFTMAP_TRANSACTION`, before it sends anything. So does a call of a task that the
 * function has started, until the function ends.
 * @template R
 * @param {() => R} action
 * @returns {R}
 */
function outsideTransaction(action) {
  refuseMore("outsideTransaction(function)", arguments, 1);
  requireFunction(action, "outsideTransaction(function)");
  return runSynchronous(undefined, () => (runCount > 0 ? runs.run(undefined, action) : action()), undefined);
}

exports.AsyncFunction = AsyncFunction;
exports.CODE = CODE;
exports.outsideTransaction = outsideTransaction;
exports.refuseInTransactions = refuseInTransactions;
exports.runSynchronous = runSynchronous;
