export { exactJson };
export { exactText };
export { looseText };
/** The JSON of a value. With `dates`, it may have dates: they become ISO text, and their paths are added. @param {unknown} value @param {string[]} [dates] */
declare function exactText(value: unknown, dates?: string[]): string;
/** JSON that shows the fields of any value, such as an instance of a class. It is for comparisons, and is not stored. @param {unknown} value */
declare function looseText(value: unknown): string;
/** @type {import("./coding.cjs").Codec<any>} */
declare const exactJson: import("./coding.cjs").Codec<any>;
