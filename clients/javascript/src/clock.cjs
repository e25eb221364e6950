// The clock of locks and mirrors, which keeps running while the machine is suspended.
//
// `performance.now()` and timers stand still during a suspension. That suits the timeout of a call, but a lock expires meanwhile. The
// system's uptime includes suspensions, but is coarse, so it only supplies their length.
//
// For example, a lock counts as lost 10 s after its renewal, and the machine sleeps for 60 s after 2 s. When it wakes, the timer has 8 s
// left, but this clock shows 62 s. The next check, within 100 ms, reports the loss.

"use strict";

const os = require("node:os");
const process = require("node:process");
const { performance } = require("node:perf_hooks");
const { clearInterval, clearTimeout, setInterval, setTimeout } = require("node:timers");

const CHECK_EVERY_MS = 100;
const COARSENESS_MS = process.platform === "linux" ? 20 : 1000;

const offsetMs = () => os.uptime() * 1000 - performance.now();
/** Not read at import, because Deno requires a permission for that. @type {number | undefined} */
let firstOffsetMs;

/** For how long the machine has been suspended since the first call of this function. */
function suspendedMs() {
  firstOffsetMs ??= offsetMs();
  const ms = offsetMs() - firstOffsetMs;
  return ms > COARSENESS_MS ? ms : 0;
}

/** The time in milliseconds, since an arbitrary moment. */
const uptimeMs = () => performance.now() + suspendedMs();

/** The pending actions of `atUptime`. @type {Set<{ time: number, act: () => void }>} */
const alarms = new Set();
/** @type {NodeJS.Timeout | undefined} */
let checks;

/** Runs the actions whose timers are late because the machine was suspended. */
function check() {
  if (suspendedMs() === 0) return;
  const now = uptimeMs();
  for (const { time, act } of [...alarms]) {
    if (time <= now) act();
  }
}

/**
 * Calls `act` at this time of `uptimeMs`, and returns a function that cancels it. If the machine is suspended until then, this happens when it wakes
 * up. It does not keep the process running.
 * @param {number} time
 * @param {() => void} act
 */
function atUptime(time, act) {
  const alarm = {
    time,
    act: () => {
      cancel();
      act();
    },
  };
  const timer = setTimeout(alarm.act, time - uptimeMs()).unref();
  const cancel = () => {
    clearTimeout(timer);
    alarms.delete(alarm);
    if (alarms.size > 0) return;
    clearInterval(checks);
    checks = undefined;
  };
  alarms.add(alarm);
  checks ??= setInterval(check, CHECK_EVERY_MS).unref();
  return cancel;
}

exports.atUptime = atUptime;
exports.uptimeMs = uptimeMs;
