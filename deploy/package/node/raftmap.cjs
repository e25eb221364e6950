#!/usr/bin/env node
// @ts-check
// The command `raftmap`: runs the native program in place of this process.

"use strict";

const { accessSync, constants } = require("node:fs");
const { program } = require("./index.cjs");

try {
  const path = program();
  if (!process.execve) throw new Error(`this command needs Node.js 26 or later, not ${process.version}: upgrade it, or run ${path}`);
  // Node.js aborts if execve fails.
  accessSync(path, constants.X_OK);
  process.execve(path, [path, ...process.argv.slice(2)], process.env);
} catch (error) {
  console.error(`raftmap: ${error instanceof Error ? error.message : error}`);
  process.exit(1);
}
