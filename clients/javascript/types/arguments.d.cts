export { BOUNDS };
export { isPlain };
export { isRange };
export { isRecord };
export { kindOf };
export { positive };
export { refuseMore };
export { requireArray };
export { requireFunction };
export { requireInteger };
export { requireOptions };
export { withoutIndex };
/** Whether it can be options or a range. @param {unknown} value @returns {value is Record<string, any>} */
declare const isRecord: (value: unknown) => value is Record<string, any>;
/** Whether an object is of no class, also if it is from another realm. @param {object} value */
declare function isPlain(value: object): boolean;
declare const BOUNDS: string[];
/** An instance without bounds, such as an ID with private fields, would cover all keys. @param {unknown} value */
declare const isRange: (value: unknown) => boolean;
/** Such as "a number" or "a Date". @param {unknown} value */
declare function kindOf(value: unknown): string;
/** The arguments of a call, without the index and the array that `keys.map(del)` adds. @param {ArrayLike<any>} given */
declare function withoutIndex(given: ArrayLike<any>): ArrayLike<any>;
/**
 * Throws if a call has more arguments than it takes.
 * @param {string} call with its parameters, such as `get(key, options)`
 * @param {ArrayLike<unknown>} given
 * @param {number} count
 */
declare function refuseMore(call: string, given: ArrayLike<unknown>, count: number): void;
/** @param {unknown} given @param {string} call */
declare function requireFunction(given: unknown, call: string): void;
/** @param {unknown} given @param {string} call @param {string} items such as "keys" */
declare function requireArray(given: unknown, call: string, items: string): void;
/** A number beyond the safe integers has been rounded. @param {unknown} given @param {string} name */
declare function requireInteger(given: unknown, name: string): void;
/** @param {string} name @param {number} number */
declare function positive(name: string, number: number): number;
/**
 * Throws unless the last argument of a call is left out, or has only these options, each with its type.
 * @param {string} call with its parameters, such as `get(key, options)`
 * @param {ArrayLike<unknown>} given
 * @param {number} at the position of the options
 * @param {string[]} names
 * @param {string[]} [bounds] further options, which are keys of the map
 */
declare function requireOptions(call: string, given: ArrayLike<unknown>, at: number, names: string[], bounds?: string[]): void;
