// Finds the program `raftmap` for a temporary server.

"use strict";

const { accessSync, constants, statSync } = require("node:fs");
const { createRequire } = require("node:module");
const { delimiter, join, resolve } = require("node:path");
const process = require("node:process");
const { unlessFailing } = require("../errors.cjs");

const HOW_TO_INSTALL = `Get the program in one of these ways (see docs/install.md in raftmap's repository):
- On Linux, with the release files in your project's folder: npm install --save-dev ./raftmap-server-*.tgz
- In a clone of the repository: cargo install --locked --path crates/cli
- Set RAFTMAP_BIN to the path of a program that you have.`;

/** @typedef {{ path: string, origin: string }} Program */

/** @returns {Program} */
function findProgram() {
  if (process.platform === "win32") throw new Error("raftmap's server does not run on Windows: run these tests in WSL or in a Linux container");
  if (process.env.RAFTMAP_BIN) return { path: process.env.RAFTMAP_BIN, origin: "RAFTMAP_BIN" };
  let whyNotPackaged = "is not installed";
  try {
    const path = serverPackage()?.program();
    if (path) return { path, origin: "the package raftmap-server" };
  } catch (error) {
    // A project can have the package on a platform for which it has no program.
    whyNotPackaged = `has no program (${/** @type {Error} */ (error).message})`;
  }
  const path = onPath();
  if (path) return { path, origin: "PATH" };
  throw new Error(
    `cannot find the program raftmap: RAFTMAP_BIN is not set, the package raftmap-server ${whyNotPackaged}, ` +
    `and PATH has no executable raftmap.\n${HOW_TO_INSTALL}`,
  );
}

/** Looks in the project first: a client that is installed as a link cannot see its packages. @returns {{ program(): string } | undefined} */
function serverPackage() {
  for (const load of [createRequire(resolve("package.json")), createRequire(__filename)]) {
    if (unlessFailing(() => load.resolve("raftmap-server"))) return load("raftmap-server");
  }
  return undefined;
}

function onPath() {
  // npm's scripts have the command of the package on their PATH, which has no program either.
  const folders = (process.env.PATH ?? "").split(delimiter).filter((folder) => folder && !folder.endsWith("node_modules/.bin"));
  return folders.map((folder) => join(folder, "raftmap")).find(isExecutable);
}

/** @param {string} path */
function isExecutable(path) {
  try {
    accessSync(path, constants.X_OK);
    return statSync(path).isFile();
  } catch {
    return false;
  }
}

exports.HOW_TO_INSTALL = HOW_TO_INSTALL;
exports.findProgram = findProgram;
