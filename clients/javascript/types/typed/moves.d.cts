export { checkNothingIsLost };
export type Stored = import("./slot.cjs").Typed & {
    bytes: import("../data.cjs").Bytes;
};
/** @typedef {import("./slot.cjs").Typed & { bytes: import("../data.cjs").Bytes }} Stored */
/** @param {import("./slot.cjs").Slot[]} slots all keys of an attempt */
declare function checkNothingIsLost(slots: import("./slot.cjs").Slot[]): void;
