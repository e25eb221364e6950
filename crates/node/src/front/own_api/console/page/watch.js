// Requests the state of the cluster once a second while the page is open, and less often while no server responds.

import { call } from './call.js';
import { viewOf } from './cluster.js';
import { Failure } from './failure.js';

const EVERY_MS = 1000;
const TIMEOUT_MS = 2500;
const PAUSE_MAX_MS = 5000;
/** Servers count refusals, and a sign-in reloads the page anyway. */
const SIGNED_OUT_MS = 30_000;
const SUMMARY_EVERY_MS = 5000;

/** The period that the graphs cover. */
export const HISTORY_MS = 15 * 60_000;

/**
 * The latest state. `phase`: `starting`, `fine`, `silent` (no response), `unauthenticated`, `denied`. `view`: the last
 * known state of the cluster; `seenAt`: its time. `since`: when the phase started. `histories`: measurements of the
 * servers since the previous request, `{ id, samples }`. `summary`: what the server of this page stores.
 */
export const state = { phase: 'starting', since: Date.now(), view: null, summary: null, seenAt: 0, histories: [], failure: null };

const listeners = [];
let wake = () => {};
let failures = 0;
let summarizeAt = 0;

/** `listener(state)` is called after each request. */
export const onStatus = (listener) => listeners.push(listener);

/** Sends the next request immediately. */
export function lookNow() {
  failures = 0;
  wake();
}

export async function start() {
  for (;;) {
    const began = performance.now();
    await look();
    const backoff = Math.min(PAUSE_MAX_MS, EVERY_MS * 2 ** Math.max(0, failures - 1));
    const interval = state.phase === 'unauthenticated' ? SIGNED_OUT_MS : backoff;
    const pause = Math.max(EVERY_MS / 4, interval - (performance.now() - began));
    listeners.forEach((listener) => listener(state));
    await new Promise((done) => {
      wake = done;
      setTimeout(done, pause);
    });
  }
}

async function look() {
  try {
    const options = { timeoutMs: TIMEOUT_MS };
    const historyMs = state.seenAt === 0 ? HISTORY_MS : Math.min(HISTORY_MS, Date.now() - state.seenAt + 2 * EVERY_MS);
    const overview = call('Console/Overview', { historyMs }, options);
    const [{ servers }, members] = await Promise.all([overview, call('Cluster/Members', {}, options)]);
    summarize(options);
    const now = Date.now();
    state.view = viewOf(servers.map(({ status }) => status), members);
    state.seenAt = now;
    state.histories = servers.map(({ status, history = [] }) => ({
      id: status.answeredBy,
      samples: history.map(({ ageMs = 0, ...sample }) => ({ at: now - ageMs, ...sample })),
    }));
    state.failure = null;
    failures = 0;
    enter('fine');
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    state.failure = failure;
    failures += 1;
    if (failure.code === 'UNAUTHENTICATED') enter('unauthenticated');
    else if (failure.code !== 'DENIED') enter('silent');
    else {
      // This user must not see earlier data any more.
      state.view = null;
      state.summary = null;
      enter('denied');
    }
  }
}

/** Nothing waits for this: counting keys can take a while. */
function summarize(options) {
  if (Date.now() < summarizeAt) return;
  summarizeAt = Date.now() + SUMMARY_EVERY_MS;
  call('Contents/Summary', {}, options).catch(() => null).then((summary) => {
    state.summary = summary;
  });
}

function enter(phase) {
  if (state.phase === phase) return;
  state.phase = phase;
  state.since = Date.now();
}
