// Refuses a function that moves a copy of a value, because a copy lacks the fields that its type does not know.
//
// For example, a holds {"n":1,"x":0}, and the type knows only n. A function that deletes a, and sets the new key b to `{ ...value }`, would
// lose x. With the object itself, or with `tx.move`, b gets x too.

"use strict";

const { unlessFailing } = require("../errors.cjs");
const { hasNamesOf } = require("./json-tree.cjs");

/** @typedef {import("./slot.cjs").Typed & { bytes: import("../data.cjs").Bytes }} Stored */

/** @param {import("./slot.cjs").Slot[]} slots all keys of an attempt */
function checkNothingIsLost(slots) {
  const inserted = slots.flatMap((slot) => slot.inserted);
  if (inserted.length === 0) return;
  for (const { coding, key, bytes } of slots.flatMap((slot) => slot.removed)) {
    const opened = unlessFailing(() => coding.open(key, bytes));
    const unknown = opened && coding.unknownField(opened);
    const copy = unknown && inserted.find((each) => each.coding.isLike(coding) || hasNamesOf(each.bytes, opened.before));
    if (!copy) continue;
    const what = `deletes ${coding.describe([key])}, whose ${unknown} the type does not know, and sets ${copy.coding.describe([copy.key])} without it`;
    throw new TypeError(`the function ${what}: in client.transact, use tx.move to keep such fields, or tx.replace to set a value without them`);
  }
}

exports.checkNothingIsLost = checkNothingIsLost;
