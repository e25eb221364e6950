// Refuses the calls that the function of an update or transaction makes outside of `tx`.

"use strict";

const { AsyncLocalStorage } = require("node:async_hooks");
const { refuseMore, requireFunction } = require("./arguments.cjs");

/**
 * One run of an async function. `owner` stands for all clients that share their connections.
 * @typedef {{ owner: object, isOver: boolean, outer: Run | undefined }} Run
 */

/** @type {AsyncLocalStorage<Run | undefined>} */
const runs = new AsyncLocalStorage();
let runCount = 0;
/** The owner of the synchronous function that is running. @type {object | undefined} */
let synchronousOwner;

/** @template T, R @param {object | undefined} owner @param {(argument: T) => R} change @param {T} argument */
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
      // A thenable, such as a scan, runs only when it is awaited.
      return await runs.run(this.#run, async () => await change());
    } finally {
      this.end();
    }
  }

  /** A function that has outlasted its call may never return. */
  end() {
    if (!this.#run || this.#run.isOver) return;
    this.#run.isOver = true;
    runCount -= 1;
  }
}

/** The innermost run that is not over. @param {Run | undefined} run @returns {Run | undefined} */
const activeRun = (run) => (run?.isOver ? activeRun(run.outer) : run);

/** @param {object} owner */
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
 * Lets methods throw if the function of one of their owner's transactions calls them. A rejection would not do: the function may not await
 * it, and would commit.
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
        // `refuseNested` has other advice for these, because `outsideTransaction` does not allow them.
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
