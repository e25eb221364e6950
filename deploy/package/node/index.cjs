// @ts-check
// Finds the native program, which is in a package for each processor.

"use strict";

const { existsSync, readFileSync } = require("node:fs");
const { dirname, join } = require("node:path");
const process = require("node:process");

/** glibc's dynamic loader on each supported processor. @type {Partial<Record<string, string>>} */
const LOADERS = { x64: "/lib64/ld-linux-x86-64.so.2", arm64: "/lib/ld-linux-aarch64.so.1" };

const BUILD = "in a clone of raftmap's repository, run: cargo install --locked --path crates/cli";

/** @returns {string} */
function program() {
  checkPlatform();
  const name = `raftmap-server-linux-${process.arch}`;
  const version = versionIn(join(__dirname, "package.json"));
  const install = `In the folder of the release, find ${name}-${version}.tgz, and install that file as you installed raftmap-server.`;
  let manifest;
  try {
    manifest = require.resolve(`${name}/package.json`);
  } catch (cause) {
    throw new Error(`${name}, which contains the program, is not installed. ${install}`, { cause });
  }
  const installed = versionIn(manifest);
  if (installed !== version) throw new Error(`${name} has version ${installed}, but raftmap-server has ${version}. ${install}`);
  return join(dirname(manifest), "bin", "raftmap");
}

function checkPlatform() {
  if (process.platform === "win32") throw new Error("raftmap's server does not run on Windows. Run it in WSL 2 or in a container.");
  if (process.platform === "darwin") throw new Error(`raftmap-server has no program for macOS. To build one, ${BUILD}`);
  const loader = LOADERS[process.arch];
  if (process.platform !== "linux" || !loader) {
    throw new Error(`raftmap-server has no program for ${process.platform} on ${process.arch}. Run the server on Linux with x86-64 or ARM64.`);
  }
  if (!existsSync(loader)) {
    throw new Error(
      `raftmap-server needs glibc, but ${loader} is missing, as on Alpine and other systems with musl. ` +
      `Use a system with glibc, such as Debian. To build a program for this one, ${BUILD}`,
    );
  }
}

/** @param {string} manifest @returns {string} */
function versionIn(manifest) {
  return JSON.parse(readFileSync(manifest, "utf8")).version;
}

exports.program = program;
