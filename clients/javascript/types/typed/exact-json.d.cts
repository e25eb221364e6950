export { exactJson };
/** @type {import("./coding.cjs").Codec<any>} */
declare const exactJson: import("./coding.cjs").Codec<any>;
