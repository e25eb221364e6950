// Combines the status reports of all servers into one view, which is the same on each server.

import { forwardedScheme } from './call.js';
import { uptime } from './format.js';

const ROLES = { VOTER: 'voter', LEARNER: 'learner' };
const STATES = { FOLLOWER: 'follower', PRE_CANDIDATE: 'pre-candidate', CANDIDATE: 'candidate', LEADER: 'leader' };

/** The lag behind the leader, in entries, from which it is mentioned. */
const LAG_NOTED = 10_000;

/** The remaining validity of a certificate below which it is mentioned: 30 days. */
const CERTIFICATE_NOTED_MS = 30 * 86_400_000;

/** Plain words for the usual errors of the network and of TLS, which have no codes in the status. */
const DISCONNECTS = [
  [/connection refused/i, 'nothing listens at its peer address'],
  [/timed out|no response/i, 'it does not respond'],
  [/close_notify|connection reset|broken pipe|closed|\beof\b/i, 'the connection was closed'],
];

/** A refusal, and a hint about TLS, say what to repair. */
function plainly({ problem = '', refused }) {
  const isHelpful = refused || problem.includes('use TLS');
  return (!isHelpful && DISCONNECTS.find(([error]) => error.test(problem))?.[1]) || problem;
}

const number = (value) => Number(value ?? 0);

/** The status of a member in the report of a server. */
const wordOn = (status, id) => status?.members?.find((member) => member.id === id) ?? null;

/**
 * `statuses`: the reports of all servers that responded, the server of this page first. `known`: the members from its
 * `Cluster/Members`.
 */
export function viewOf(statuses, { term = '0', members: known = [] }) {
  const [first] = statuses;
  const by = first.answeredBy ?? '0';
  const ownWords = new Map(statuses.map((status) => [status.answeredBy, wordOn(status, status.answeredBy)]));
  const leading = leaderOf(ownWords) ?? { id: null, term: -1 };
  // The leader may be unreachable from here, or have a version that does not report to others.
  const heard = known.find((member) => member.leader && member.id !== by);
  const leader = heard && number(term) > leading.term ? heard.id : leading.id;
  const byLeader = statuses.find((status) => status.answeredBy === leader);
  const members = (byLeader ?? first).members?.map(({ id }) => memberOf(id, {
    by, leader, commit: number(ownWords.get(leader)?.commitIndex), own: ownWords.get(id) ?? null, led: id === leader ? null : wordOn(byLeader, id), seen: wordOn(first, id),
  })) ?? [];
  const voters = members.filter((member) => member.role === 'voter').length;
  const own = members.find((member) => member.isOwn) ?? null;
  return {
    by,
    term: Math.max(leading.term, number(ownWords.get(by)?.term ?? term)),
    leader,
    electedBy: ownWords.get(leader)?.electedBy ?? [],
    members,
    own,
    commit: number((ownWords.get(leader) ?? ownWords.get(by))?.commitIndex),
    voters,
    majority: Math.floor(voters / 2) + 1,
    isForming: own?.role === 'voter' && [...ownWords.values()].every((word) => word?.isNew),
  };
}

/** If several servers claim to lead, the one with the latest term. */
function leaderOf(ownWords) {
  const leaders = [...ownWords.values()].filter((word) => word?.state === 'LEADER');
  return leaders.map(({ id, term }) => ({ id, term: number(term) })).sort((a, b) => b.term - a.term)[0];
}

/**
 * Combines the status of a member according to itself (`own`), to the leader (`led`) and to the server of this page
 * (`seen`); `null` if unknown.
 */
function memberOf(id, { by, leader, commit, own, led, seen }) {
  const told = { ...seen, ...led, ...own };
  const judge = led ?? seen ?? {};
  const awayMs = own && !led ? 0 : number(judge.awayMs);
  const isAway = id !== by && (awayMs > 0 || (!own && !judge.reachable));
  // A new leader has no information about servers from which it has not received a response yet.
  const isHeard = own !== null || (led !== null && !(isAway && number(led.lastLogIndex) === 0));
  // The statuses of two servers are from different moments, and either may be the later one.
  const applied = Math.max(number(own?.appliedIndex), number(led?.appliedIndex));
  const lag = led && (own || applied > 0 ? Math.max(0, commit - applied) : number(led.lag));
  const said = (value) => (own ? number(value) : null);
  // A server's own status takes precedence. If it is disconnected, another server reports the reason.
  const problem = own?.problem ?? (isAway ? plainly(judge) : undefined);
  const notesOfMember = () => {
    if (!own && !led && !problem) return null;
    const words = { ...told, damaged: (own ?? led ?? {}).damaged, lag, needsSnapshot: led?.needsSnapshot, problem };
    return notesOf(words, { isAway, isOwn: id === by });
  };
  return {
    id,
    address: told.clientAddress ?? '',
    isOwn: id === by,
    isKnown: own !== null || led !== null,
    leads: id === leader,
    role: ROLES[told.role] ?? 'not a member',
    state: own ? (STATES[own.state] ?? 'unknown') : null,
    isAway,
    isRefused: isAway && judge.refused === true,
    awayMs,
    term: said(own?.term),
    log: isHeard ? number(told.lastLogIndex) : null,
    applied: said(own?.appliedIndex),
    lag: isHeard ? lag : null,
    syncUs: said(own?.logWriteP99Us) || null,
    memory: said(own?.memoryBytes) || null,
    version: told.version || null,
    level: said(own?.featureLevel) || null,
    levelUnderstood: said(own?.featureLevelUnderstood) || null,
    uptimeMs: said(own?.uptimeMs),
    notes: notesOfMember(),
  };
}

/** The problems of a member: `{ is, why, isBad }`. */
function notesOf(told, { isAway, isOwn }) {
  const notes = [];
  const note = (is, why, isBad = true) => notes.push({ is, why, isBad });
  if (told.damaged) note('damaged', 'does not vote until it has recovered the lost entries from the leader');
  if (told.statesDiffer) note('state mismatch', 'rejects requests, because no majority has the same state');
  if (told.quarantined) note('quarantined', 'its state differs from the majority\'s; answers no reads until it has installed a snapshot');
  else if (told.stateLost) note('state lost', 'answers no reads until it has installed a snapshot');
  else if (told.needsSnapshot) note('installs a snapshot', 'the entries that it needs are no longer in the log', false);
  if (told.diskNearlyFull) note('disk nearly full', 'free some space or delete keys: the leader rejects writes that need space');
  if (told.problem?.startsWith('gave way')) note('no longer leads', told.problem);
  else if (told.problem && !told.stateLost && !told.statesDiffer) note(isAway ? 'no connection' : told.diskNearlyFull ? 'rejects requests' : 'not ready', told.problem);
  if (told.role === 'LEARNER') note('learner', 'becomes a voter when it has caught up', false);
  if (isOwn && told.role !== 'LEARNER' && told.role !== 'VOTER') note('not a member', 'add it with `raftmap member add`', false);
  if (!isAway && number(told.lag) >= LAG_NOTED) note('lagging', 'it is catching up', false);
  const clockMs = number(told.clockAheadMs);
  if (clockMs) note('wrong clock', `${uptime(Math.abs(clockMs))} ${clockMs > 0 ? 'ahead of' : 'behind'} the others: synchronize it`);
  const certificateMs = number(told.certificateLeftMs);
  if (certificateMs === 1) note('certificate expired', 'replace its certificate, or that of the CA');
  else if (certificateMs > 0 && certificateMs <= CERTIFICATE_NOTED_MS) {
    note('certificate expires', `replace its certificate, or that of the CA, within ${uptime(certificateMs)}`);
  }
  return notes;
}

/** The URL of a member's console; `null` if its address is invalid. */
export function consoleOf(address) {
  if (!/^(\[[0-9a-f:.]+\]|[\w.-]+):\d+$/i.test(address)) return null;
  return `${forwardedScheme ? `${forwardedScheme}:` : location.protocol}//${address}/console/`;
}
