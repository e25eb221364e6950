// Warns of calls that the function of an update or transaction makes outside of `tx`.

"use strict";

const { AsyncLocalStorage } = require("node:async_hooks");
const { refuseMore, requireFunction, warn } = require("./arguments.cjs");

/**
 * One run of an async function. `owner` stands for all clients that share their connections.
 * @typedef {{ owner: object, isOver: boolean, outer: Run | undefined }} Run
 */

/** @type {AsyncLocalStorage<Run | undefined>} */
const runs = new AsyncLocalStorage();
let runCount = 0;
/** The owner of the synchronous function that is running. @type {object | undefined} */
let synchronousOwner;
/** One call of the library can make others. */
let isInCall = false;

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

/** Such as " at /app/shop.js:7:20". @param {Function} callee */
function placeOfCall(callee) {
  const holder = { stack: "" };
  Error.captureStackTrace(holder, callee);
  const [, place] = /^\s+at (?:async )?(?:.*? \()?(.+:\d+:\d+)\)?$/m.exec(`${holder.stack}`) ?? [];
  return place ? ` at ${place}` : "";
}

/** @param {string} call with its place @param {string} replacement */
function warnOf(call, replacement) {
  const problem = `${call} is no part of the transaction whose function calls it: the commit does not cover it, and each conflict repeats it`;
  const where = synchronousOwner ? " in client.transact((tx) => ...)" : "";
  warn(`${problem}. Use ${replacement}${where}, or outsideTransaction(() => ...) if you mean it`, "RAFTMAP_TRANSACTION");
}

/**
 * Lets methods warn, once for each place, if the function of one of their owner's transactions calls them.
 * @template {object} T
 * @param {T} prototype
 * @param {string} name what the manual calls such an object
 * @param {(object: T) => object} ownerOf
 * @param {{ [Method in keyof T]?: string }} replacements what to use instead of each method
 */
function warnInTransactions(prototype, name, ownerOf, replacements) {
  for (const key of Reflect.ownKeys(replacements)) {
    const method = /** @type {Function} */ (Reflect.get(prototype, key));
    const call = typeof key === "string" ? `${name}.${key}` : `${name}[${key.description}]`;
    /** @this {T} */
    function checked() {
      if ((runCount === 0 && !synchronousOwner) || isInCall) return Reflect.apply(method, this, arguments);
      isInCall = true;
      try {
        const result = Reflect.apply(method, this, arguments);
        if (isInFunctionOf(ownerOf(this))) warnOf(`${call}${placeOfCall(checked)}`, `${Reflect.get(replacements, key)}`);
        return result;
      } finally {
        isInCall = false;
      }
    }
    Object.defineProperties(checked, { name: { value: method.name }, length: { value: method.length } });
    Object.defineProperty(prototype, key, { value: checked });
  }
}

/**
 * Runs an action whose calls are meant to be no part of the surrounding update or transaction, so that they cause no warning. They take
 * effect at once, stay if the transaction fails, and are repeated each time its function runs.
 *
 * Other such calls cause a warning with the code `RAFTMAP_TRANSACTION`, once for each place.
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
exports.outsideTransaction = outsideTransaction;
exports.runSynchronous = runSynchronous;
exports.warnInTransactions = warnInTransactions;
