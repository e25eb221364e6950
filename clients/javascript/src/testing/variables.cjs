// Sets the variables that child processes inherit, so that they cannot reach a real cluster while a test server runs.

"use strict";

const process = require("node:process");
const { runInThisContext } = require("node:vm");
const { VARIABLE, hide, portsIn, running, unhide } = require("../isolation.cjs");

/** Jest gives a test a copy of `process.env`, but its children inherit the original. @returns {NodeJS.ProcessEnv[]} */
const environments = () => [...new Set([process.env, runInThisContext("process.env")])];

/** The developer's `RAFTMAP_ENDPOINTS`. */
const realEndpoints = () => environments().map((variables) => unhide(variables.RAFTMAP_ENDPOINTS ?? "")).join(",");

/** Follows the start or stop of a test server. */
function updateVariables() {
  const isolations = running();
  for (const variables of environments()) {
    if (isolations.length > 0) variables[VARIABLE] = JSON.stringify(isolations);
    else delete variables[VARIABLE];
    if (!variables.RAFTMAP_ENDPOINTS) continue;
    // Only this library knows the isolations. The command and the other libraries go by this variable alone.
    const endpoints = unhide(variables.RAFTMAP_ENDPOINTS);
    const areTestServers = portsIn(endpoints).every((port) => isolations.some((isolation) => isolation.port === port));
    variables.RAFTMAP_ENDPOINTS = isolations.length === 0 || areTestServers ? endpoints : hide(endpoints);
  }
}

exports.realEndpoints = realEndpoints;
exports.updateVariables = updateVariables;
