#!/usr/bin/env node
// @ts-check
// The command `raftmap`: runs the native program in place of this process, or else as if it did.

"use strict";

const { spawn } = require("node:child_process");
const { accessSync, constants: { X_OK } } = require("node:fs");
const { constants } = require("node:os");
const { program } = require("./index.cjs");

/** @type {NodeJS.Signals[]} */
const FORWARDED = ["SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2", "SIGALRM"];

function main() {
  const path = program();
  const args = process.argv.slice(2);
  // Node.js aborts if execve fails.
  accessSync(path, X_OK);
  // Since Node.js 22.15.
  if ("execve" in process && typeof process.execve === "function") process.execve(path, [path, ...args], process.env);
  else runAsChild(path, args);
}

/** @param {string} path @param {string[]} args */
function runAsChild(path, args) {
  for (const signal of FORWARDED) process.on(signal, () => child.kill(signal));
  const child = spawn(path, args, { stdio: "inherit" });
  child.on("error", fail);
  if (child.pid === undefined) return;
  const watchdog = startWatchdog(child.pid);
  child.on("exit", (code, signal) => {
    watchdog.kill("SIGKILL");
    if (signal === null) process.exit(code);
    process.removeAllListeners(signal);
    process.kill(process.pid, signal);
    // Node.js ignores some signals.
    process.exit(128 + constants.signals[signal]);
  });
}

/** SIGKILL cannot be forwarded. It closes the pipe to this shell, which then stops the program. @param {number} pid */
function startWatchdog(pid) {
  const watchdog = spawn("/bin/sh", ["-c", `read -r _; kill ${pid}`], { detached: true, stdio: ["pipe", "ignore", "ignore"] });
  // The program also works in a container without a shell.
  return watchdog.on("error", () => {});
}

/** @param {unknown} error */
function fail(error) {
  console.error(`raftmap: ${error instanceof Error ? error.message : error}`);
  process.exit(1);
}

try {
  main();
} catch (error) {
  fail(error);
}
