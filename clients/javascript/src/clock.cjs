// The clock of leases, which goes on while the machine is suspended.
//
// `performance.now()` leaves out a suspension, and timers stand still meanwhile. The timeouts of calls go by it: a call that was interrupted
// by a suspension still has the rest of its time. Only the time since the machine was started counts all of it. It is coarse, so it only
// says how long the machine was suspended.

"use strict";

const os = require("node:os");
const process = require("node:process");
const { performance } = require("node:perf_hooks");
const { clearInterval, clearTimeout, setInterval, setTimeout } = require("node:timers");

const LOOK_EVERY_MS = 100;
const COARSENESS_MS = process.platform === "linux" ? 20 : 1000;

const apart = () => os.uptime() * 1000 - performance.now();
/** Not read at import, because Deno requires a permission for that. @type {number | undefined} */
let apartAtFirst;

/** For how long the machine has been suspended since this process began to look. */
function suspendedMs() {
  apartAtFirst ??= apart();
  const ms = apart() - apartAtFirst;
  return ms > COARSENESS_MS ? ms : 0;
}

/** The time in milliseconds, since an arbitrary moment. */
const uptimeMs = () => performance.now() + suspendedMs();

/** What is to happen when, while nothing else looks at the time. @type {Set<{ time: number, act: () => void }>} */
const alarms = new Set();
/** @type {NodeJS.Timeout | undefined} */
let looking;

/** Does what is overdue because the machine was suspended. */
function look() {
  if (suspendedMs() === 0) return;
  const now = uptimeMs();
  for (const { time, act } of [...alarms]) {
    if (time <= now) act();
  }
}

/**
 * Calls `act` at this time of `uptimeMs`, and returns what prevents that. If the machine is suspended until then, this happens when it wakes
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
    clearInterval(looking);
    looking = undefined;
  };
  alarms.add(alarm);
  looking ??= setInterval(look, LOOK_EVERY_MS).unref();
  return cancel;
}

exports.atUptime = atUptime;
exports.uptimeMs = uptimeMs;
