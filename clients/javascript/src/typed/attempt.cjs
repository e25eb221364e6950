// One run of the function of a transaction: orders its steps, and decides whether its result counts.
//
// Steps on one key take effect in the order of their calls, awaited or not. A move or a range can touch any key, so all later steps wait for
// it. For example, a function calls `tx.get(a)` and, without awaiting it, `tx.set(a, 2)`. The set waits for the read, so the get returns the
// stored 1, and the commit writes 2.
//
// A conflict or a failed read *dooms* the attempt: it never commits, even if the function catches the error.

"use strict";

const { setImmediate: nextIteration } = require("node:timers/promises");
const { DecodeError } = require("../errors.cjs");
const { checkNothingIsLost } = require("./moves.cjs");
const { Objects, Slot } = require("./slot.cjs");

const USED_LATE = "tx was used after the function of the transaction had returned: await everything that uses it";

/** @typedef {import("./draft.cjs").Place} Place */
/** @typedef {import("./slot.cjs").Typed} Typed */
/** @typedef {{ place: Place, typed: Typed }} Located */
/**
 * What a step has that runs alone.
 * @typedef {object} State
 * @property {import("./snapshot.cjs").Snapshot} snapshot
 * @property {ReadonlyMap<string, Slot>} slots By the name of the place.
 * @property {(place: Place, typed: Typed) => Slot} slot Creates it if necessary.
 */

const ignore = () => {};

class Attempt {
  #snapshot;
  /** By the name of the place. @type {Map<string, Slot>} */
  #slots = new Map();
  #objects = new Objects();
  /** The steps that wait for a move or a range, which may use any key. @type {(() => void)[] | undefined} */
  #waiting;
  /** How many calls of `forEach` are running. */
  #loops = 0;
  /** @type {Set<Promise<unknown>>} */
  #pending = new Set();
  /** `returned`: the steps that the function did not await are still running. @type {"running" | "returned" | "threw" | "finished"} */
  #state = "running";
  /** Why the attempt does not count, whatever the function makes of it. @type {{ error: unknown } | undefined} */
  #doom;

  /** @param {import("./snapshot.cjs").Snapshot} snapshot */
  constructor(snapshot) {
    this.#snapshot = snapshot;
  }

  /** The keys that the function has used so far, without those that it has only listed: these can exceed any request. */
  get namedSlots() {
    return [...this.#slots.values()].filter(({ isListed, draft }) => !isListed || draft.isChanged);
  }

  /**
   * Runs the function, and returns its result and its changes.
   * @template R
   * @param {() => R} change
   */
  async run(change) {
    let result;
    try {
      result = await change();
    } catch (error) {
      this.#state = "threw";
      throw this.fail(error);
    }
    this.#state = "returned";
    if (this.#loops > 0) this.checkInUse();
    do await Promise.all(this.#pending);
    while (this.#pending.size > 0);
    // Whatever continues after a forgotten `await` does so now, and not after the commit.
    await nextIteration();
    if (this.#doom) throw this.#doom.error;
    this.#state = "finished";
    for (const slot of this.#slots.values()) slot.finish();
    return { result, drafts: this.#drafts() };
  }

  /**
   * Like `run`, for a synchronous function whose keys are read already. It finishes the slots whose values it may have changed in place.
   * @template R
   * @param {Located[]} keys
   * @param {(slots: Slot[]) => R} change
   */
  runNamed(keys, change) {
    const slots = keys.map(({ place, typed }) => {
      const slot = this.#slot(place, typed);
      slot.isKnown = slot.wasRead = true;
      slot.read(this.#snapshot.use(place));
      return slot;
    });
    const result = change(slots);
    return { result, drafts: this.#drafts() };
  }

  /** What the commit checks and writes. Throws if that would lose unknown fields. */
  #drafts() {
    checkNothingIsLost([...this.#slots.values()]);
    return this.namedSlots.map(({ draft }) => draft).filter(({ place, exists }) => place.key || exists);
  }

  /** Dooms the attempt, and returns the first reason for that. @param {unknown} error */
  fail(error) {
    return (this.#doom ??= { error }).error;
  }

  /** Throws if the function has ended, and its changes were taken. */
  checkInUse() {
    if (this.#state === "finished") throw new TypeError(USED_LATE);
    // An error here would reach nobody, so the call fails instead.
    if (this.#state === "returned") this.fail(new TypeError(USED_LATE));
  }

  /** Runs a step once the key is read, and the steps before it have run. @template T @param {Place} place @param {Typed} typed @param {(slot: Slot) => T} step */
  read(place, typed, step) {
    return this.#inOrder(() => this.#read(place, typed, step));
  }

  /** Runs a step at once, unless the key is being read, or it has to wait for a move or a range. @param {Place} place @param {Typed} typed @param {(slot: Slot) => void} step */
  write(place, typed, step) {
    if (this.#waiting) this.#inOrder(async () => this.#write(place, typed, step)).catch((error) => this.fail(error));
    else this.#write(place, typed, step);
  }

  /** Returns whether the source exists. @param {Located} source @param {Located} target */
  move(source, target) {
    /** @param {Slot} slot */
    const move = (slot) => {
      const { bytes } = slot.draft;
      if (!bytes) return false;
      // Readers of the target must not find another type there.
      target.typed.coding.open(target.typed.key, bytes);
      if (source.place.name !== target.place.name) this.#write(target.place, target.typed, slot.take(target.typed));
      return true;
    };
    // The function may not await the move, so its failure is that of the attempt.
    return this.#alone(() => this.#read(source.place, source.typed, move).catch((error) => Promise.reject(this.fail(error))));
  }

  /** Runs a step on a range, after all steps before it. @template T @param {(state: State) => Promise<T>} step */
  inRange(step) {
    return this.#alone(async () => {
      await Promise.all(this.#pending);
      if (this.#doom) throw this.#doom.error;
      try {
        return await step({ snapshot: this.#snapshot, slots: this.#slots, slot: (place, typed) => this.#slot(place, typed) });
      } catch (error) {
        // As with a single key, the function can skip a value of another type.
        throw error instanceof DecodeError ? error : this.fail(error);
      }
    });
  }

  /** Dooms the attempt if its function returns before this loop has ended. @param {() => Promise<void>} loop */
  async requireAwaited(loop) {
    this.#loops += 1;
    try {
      await loop();
    } finally {
      this.#loops -= 1;
    }
  }

  /** Later steps wait for this one. @template T @param {() => Promise<T>} start */
  #alone(start) {
    return this.#inOrder(() => {
      /** @type {(() => void)[]} */
      const waiting = this.#waiting = [];
      const done = start();
      const ended = done.catch(ignore).then(() => {
        this.#pending.delete(ended);
        this.#waiting = undefined;
        for (const step of waiting) step();
      });
      this.#pending.add(ended);
      return ended.then(() => done);
    });
  }

  /** @template T @param {() => Promise<T>} start @returns {Promise<T>} */
  #inOrder(start) {
    const waiting = this.#waiting;
    return waiting ? new Promise((resolve) => waiting.push(() => resolve(this.#inOrder(start)))) : start();
  }

  /** @template T @param {Place} place @param {Typed} typed @param {(slot: Slot) => T} step */
  async #read(place, typed, step) {
    if (this.#doom) throw this.#doom.error;
    const slot = this.#slot(place, typed);
    if (!slot.isKnown) {
      slot.isKnown = slot.wasRead = true;
      // The servers store no empty key.
      if (place.key) this.#track(slot, this.#snapshot.get(place).then((entry) => slot.read(entry)).catch((error) => this.fail(error)));
    }
    return slot.pending ? await this.#after(slot, step) : step(slot);
  }

  /** @param {Place} place @param {Typed} typed @param {(slot: Slot) => void} step */
  #write(place, typed, step) {
    if (this.#doom) return;
    const slot = this.#slot(place, typed);
    if (slot.pending) this.#after(slot, step).catch((error) => this.fail(error));
    else step(slot);
  }

  /**
   * The promise that the function gets for a step, which it may never await. If the attempt is doomed after the function has returned,
   * that promise stays pending: an error would end an async function that nobody awaits, and with it the process.
   * @template T
   * @param {Promise<T>} step
   * @returns {Promise<T>}
   */
  handOut(step) {
    const promise = step.catch((error) => (this.#doom && this.#state === "returned" ? new Promise(ignore) : Promise.reject(error)));
    promise.catch(ignore);
    return promise;
  }

  /** @param {Place} place @param {Typed} typed */
  #slot(place, typed) {
    return this.#slots.getOrInsertComputed(place.name, () => new Slot(place, typed, this.#objects));
  }

  /** @template T @param {Slot} slot @param {(slot: Slot) => T} step */
  #after(slot, step) {
    const done = Promise.resolve(slot.pending).then(() => {
      if (this.#doom) throw this.#doom.error;
      return step(slot);
    });
    this.#track(slot, done.catch(ignore));
    return done;
  }

  /** @param {Slot} slot @param {Promise<unknown>} step which never rejects */
  #track(slot, step) {
    const pending = slot.pending = step.then(() => {
      this.#pending.delete(pending);
      if (slot.pending === pending) slot.pending = undefined;
    });
    this.#pending.add(pending);
  }
}

exports.Attempt = Attempt;
