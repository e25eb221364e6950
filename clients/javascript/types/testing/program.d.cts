export { HOW_TO_INSTALL };
export { findProgram };
declare const HOW_TO_INSTALL = "Get the program in one of these ways (see docs/install.md in raftmap's repository):\n- On Linux, with the release files in your project's folder: npm install --save-dev ./raftmap-server-*.tgz\n- In a clone of the repository: cargo install --locked --path crates/cli\n- Set RAFTMAP_BIN to the path of a program that you have.";
export type Program = {
    path: string;
    origin: string;
};
/** @typedef {{ path: string, origin: string }} Program */
/** @returns {Program} */
declare function findProgram(): Program;
