// The dialog for creating, changing and deleting keys. A key is only written if it has not changed since it was read.
// Otherwise, the dialog shows both values, and the user decides. It keeps to the map for which it was opened, even if
// the back button changes the view behind it.

import { decode, isEqual } from './bytes.js';
import { syncClusterTime } from './cluster-time.js';
import * as conflict from './conflict.js';
import { announce, button, byId, el, setText, toast } from './dom.js';
import { doubtsOf } from './doubts.js';
import { draftOf, dropDraft, guardDrafts, keepDraft } from './drafts.js';
import { explain, failurePanel } from './explain.js';
import { Failure } from './failure.js';
import { BytesField, ExpiryField, UNDECIDED } from './fields.js';
import { grouped, size } from './format.js';
import { indentedText, jsonOf } from './json.js';
import { keyLabel, tagged } from './labels.js';
import * as write from './write.js';

const dialog = byId('editor');
/** The running write. Cancel and Escape end it. */
let work = null;
/**
 * What the dialog shows until it is closed: `escape()` handles Escape, and `isChanged()` returns whether there is
 * unsaved text.
 */
let open = null;

dialog.addEventListener('keydown', (event) => {
  if (event.key !== 'Escape' || event.isComposing) return;
  // Browsers close a dialog at the second Escape, even if the first one was prevented.
  event.preventDefault();
  escape();
});
dialog.addEventListener('cancel', (event) => {
  event.preventDefault();
  escape();
});
// A back gesture can still close the dialog.
dialog.addEventListener('close', () => {
  if (!open) return;
  dialog.showModal();
  escape();
});
guardDrafts(() => open?.isChanged() ?? false);

/** The base for a key that does not exist. */
const absent = (map, key) => ({ map, key, value: new Uint8Array(), revision: '0', expiresAtMs: '0' });

/**
 * Creates a new key, which may start with `prefix`. `listed`: the stored prefix of the keys in the list.
 * `done({ map, key, isRemoved })` is called once it is written.
 */
export function create(map, prefix, listed, done) {
  edit({ ...absent(map, null), prefix, listed }, done);
}

/** Creates this key, if it still does not exist. */
export function createKey(map, key, done) {
  edit(absent(map, key), done);
}

/** Changes only the expiry of an entry. Its revision does not matter, because that of a busy queue changes all the time. */
export function expire({ map, key, expiresAtMs }, done) {
  const expiry = new ExpiryField(expiresAtMs);
  const place = el('div', { class: 'sheet-state' });
  const submitter = el('button', { type: 'submit', class: 'primary' }, 'Save');
  const task = {
    place, submitter, done, map, key, isRemoval: false,
    fields: [expiry.choice, expiry.count, expiry.unit], verb: 'Save',
    write: () => {
      const ttlMs = expiry.read();
      if (ttlMs === write.UNCHANGED) return close();
      return ttlMs === null ? null : write.expire({ map, key }, ttlMs);
    },
    onConflict: () => finish(task, 'The expiry was not changed: the key no longer exists.'),
  };
  show(el('form', { submit: (event) => submit(event, task), keydown: submitByKeys },
    el('h2', { id: 'editor-title' }, 'Change expiry'),
    mapNote({ map }),
    keyLine(key),
    expiry.element, place, footer(submitter, close)));
  expiry.choice.focus();
}

/** Deletes an entry after a confirmation, if it still has this revision. */
export function remove(entry, done) {
  const { collection } = entry;
  const extent = collection ? `Redis ${collection.type} of length ${grouped(collection.length)}` : size(entry.valueBytes);
  const place = el('div', { class: 'sheet-state' });
  const submitter = el('button', { type: 'submit', class: 'danger filled' }, 'Delete');
  const task = {
    place, submitter, done, map: entry.map, key: entry.key, isRemoval: true,
    fields: [], verb: 'Delete',
    write: () => write.remove(entry),
    onConflict: (current) => {
      if (!current) finish(task, 'The key was deleted already.');
      else {
        show(conflict.onRemoval({ seen: entry, current, cancel: close, again: () => remove(current, done) }));
        conflict.scrollToDifference(dialog);
      }
    },
  };
  const content = el('form', { submit: (event) => submit(event, task) },
    el('h2', { id: 'editor-title' }, 'Delete this key?'),
    mapNote(entry),
    keyLine(entry.key),
    el('p', { class: 'note' },
      `Revision ${grouped(entry.revision)}, ${extent}. It is deleted only if it has not changed.`),
    place, footer(submitter, close));
  show(content);
  // Pressing Enter once too often must not delete anything.
  dialog.querySelector('.cancel').focus();
}

/** `base`: the entry to change, without a key if the user has to enter it. `fields`: the text entered so far. */
function openForm(base, done, fields = null) {
  const isNew = base.revision === '0';
  const key = base.key === null && new BytesField({ id: 'editor-key', label: 'Key', bytes: base.prefix, draft: fields?.key });
  const value = new BytesField({ id: 'editor-value', label: 'Value', bytes: base.value, lines: 12, draft: fields?.value });
  const expiry = new ExpiryField(isNew ? null : base.expiresAtMs, fields?.expiry);
  value.extras.prepend(button('Format JSON', () => indent(value), 'quiet small'));
  const place = el('div', { class: 'sheet-state' });
  const submitter = el('button', { type: 'submit', class: 'primary' }, isNew ? 'Create' : 'Save');
  const read = () => ({ key: key ? key.read() : base.key, value: value.read(), ttlMs: expiry.read() });
  const task = {
    base, place, submitter, done, keyField: key, expiry, map: base.map, isRemoval: false, verb: isNew ? 'Create' : 'Save',
    fields: [key && key.input, value.input, expiry.choice, expiry.count, expiry.unit].filter(Boolean),
    typed: () => ({ key: key && key.draft(), value: value.draft(), expiry: expiry.draft() }),
    drop: () => dropDraft(base),
    write: () => {
      const wanted = read();
      if (!wanted.key || !wanted.value || wanted.ttlMs === null) return null;
      if (wanted.key.length === 0) {
        key.complain('The key must not be empty.');
        return null;
      }
      Object.assign(task, wanted);
      if (isNew || value.isChanged()) return write.put({ ...base, key: wanted.key }, wanted.value, wanted.ttlMs);
      // A put would give the key a new revision, which is the fencing token of a lock.
      if (wanted.ttlMs !== write.UNCHANGED) return write.expire(base, wanted.ttlMs);
      return finish(task, 'Nothing was edited, so nothing was saved.');
    },
    onConflict: (current) => meet(task, base, current),
  };
  task.fields.forEach((field) => field.addEventListener('input', () => {
    task.isConfirmed = false;
    place.querySelector('.question')?.remove();
  }));
  const isChanged = () => [key, value, expiry].some((field) => field && field.isChanged());
  const leave = () => {
    if (isChanged()) {
      keepDraft({ base, fields: task.typed() });
      toast('Your text is kept until you close this page.');
    } else dropDraft(base);
    close();
  };
  const stands = base.revision === '0' ? 'still does not exist' : `is still at revision ${grouped(base.revision)}`;
  const hint = el('span', { class: 'hint' }, el('kbd', {}, 'Ctrl'), ' ', el('kbd', {}, 'Enter'), isNew ? ' to create' : ' to save');
  show(el('form', { submit: (event) => submit(event, task), keydown: submitByKeys },
    el('h2', { id: 'editor-title' }, isNew ? 'New key' : 'Edit key'),
    mapNote(base),
    key ? key.element : keyLine(base.key),
    value.element, expiry.element,
    !key && el('p', { class: 'note' }, `It is saved only if the key ${stands}.`),
    place, footer(submitter, leave, hint)),
  { isChanged, escape: () => (isChanged() ? remind(place) : leave()) });
  (key ? key.input : value.input).focus();
  return task;
}

/** Changes an entry, if it still has this revision. The form has the unsaved text for this key, if there is any. */
export function edit(base, done) {
  const draft = draftOf(base);
  if (!draft || isWritten(draft, base)) {
    dropDraft(base);
    openForm(base, done);
    return;
  }
  const offer = ({ place }, text, label, act) => {
    place.replaceChildren(el('p', { class: 'reminder', role: 'status' }, text, button(label, act, 'small')));
  };
  const startOver = () => {
    dropDraft(draft.base);
    openForm(base, done);
  };
  const restore = () => {
    offer(openForm(draft.base, done, draft.fields), 'This is your text from before, which is not saved.', 'Start over', startOver);
  };
  if (draft.isRejected) offer(openForm(base, done), 'Your text from before was not saved.', 'Restore it', restore);
  else restore();
}

/** Whether the draft was saved after all, by a write with an unknown outcome. */
function isWritten({ base, fields }, entry) {
  const value = decode(fields.value.text, fields.value.spelling);
  return entry.revision !== '0' && entry.revision !== base.revision && value !== null && isEqual(value, entry.value);
}

/** Escape closes no form with unsaved text. */
function remind(place) {
  if (place.querySelector('.panel')) return;
  place.replaceChildren(el('p', { class: 'reminder', role: 'status' },
    'Your text is not saved yet. “Cancel” closes this and keeps the text.'));
}

/**
 * Another client has changed the key first. `current`: the current entry; `null` if there is none. The text stays based
 * on the revision that it came from, so that only the button for that can overwrite the other change.
 */
function meet(task, base, current) {
  const isExpiryMet = task.ttlMs === write.UNCHANGED || (task.ttlMs === 0 && current?.expiresAtMs === '0');
  if (current && isExpiryMet && isEqual(current.value, task.value)) {
    finish(task, `The key has this value already, since revision ${grouped(current.revision)}.`);
    return;
  }
  const fields = task.typed();
  task.drop();
  const editFurther = () => openForm(base, task.done, fields);
  show(conflict.onPut({
    seen: base, current, mine: task.value, isNew: base.revision === '0', editFurther,
    keep: () => {
      finish(task, current ? 'Your value was not written.' : 'The key stays deleted.');
      keepDraft({ base: { ...base, key: task.key }, fields, isRejected: true });
    },
    overwrite: () => overwrite(task, current, fields),
  }), { isChanged: () => true, escape: editFurther });
  conflict.scrollToDifference(dialog);
}

/** Saves the text over `current`. If that would remove an expiry which the user has not edited, it asks for one first. */
function overwrite(task, current, fields) {
  const isLost = current ? task.base.revision === '0' && current.expiresAtMs !== '0' : task.base.expiresAtMs !== '0';
  const mustAsk = isLost && !task.expiry.isChanged();
  const expiry = mustAsk ? { ...fields.expiry, choice: UNDECIDED } : fields.expiry;
  const next = openForm(current ?? absent(task.map, task.key), task.done, { ...fields, expiry });
  next.isConfirmed = task.isConfirmed || !current;
  if (mustAsk) next.expiry.ask(current ? 'The existing key has an expiry.' : 'The key had an expiry.');
  else dialog.querySelector('form').requestSubmit();
}

/** Asks whether to write what programs probably cannot read. */
function question(task, doubts) {
  const again = () => dialog.querySelector('form').requestSubmit();
  const meant = task.keyField && doubts.find((doubt) => doubt.key)?.key;
  const useMeant = () => {
    task.keyField.write(meant);
    again();
  };
  const confirm = () => {
    task.isConfirmed = true;
    again();
  };
  const back = () => {
    task.place.replaceChildren();
    task.fields[0].focus();
  };
  task.place.replaceChildren(el('div', { class: 'panel uncertain question', role: 'alert' },
    doubts.flatMap(({ title, text }) => [el('p', { class: 'panel-title' }, title), el('p', {}, text)]),
    el('p', { class: 'panel-applied' }, 'Programs that read this map may fail on it. Save it anyway?'),
    el('div', { class: 'buttons' },
      button('Keep editing', back, 'safe'),
      meant && button(`Use the ${keyLabel(meant).tag ?? 'key'} ${keyLabel(meant).label}`, useMeant),
      button(`${task.verb} anyway`, confirm, 'danger'))));
  dialog.querySelector('.safe').focus();
}

async function submit(event, task) {
  event.preventDefault();
  if (work) return;
  // A retry without changes is the same write, which is applied only once.
  const asked = task.failed ?? task.write();
  if (!asked) return;
  work = new AbortController();
  task.place.replaceChildren();
  setBusy(task, true);
  try {
    const { signal } = work;
    const isChecked = asked.operation.put && !task.failed && !task.isConfirmed;
    const doubts = isChecked ? await doubtsOf(task.base, task, signal) : [];
    const answer = doubts.length > 0 || signal.aborted ? null : await asked.run({ signal, waiting: (failure) => wait(task, failure) });
    if (answer?.current) await syncClusterTime();
    work = null;
    setBusy(task, false);
    if (doubts.length > 0) question(task, doubts);
    if (!answer) return;
    if (!answer.succeeded) task.onConflict(answer.current);
    else if (task.isRemoval) finish(task, 'The key was deleted.');
    else if (asked.operation.extend) finish(task, 'The expiry was changed.');
    else finish(task, `Saved at revision ${grouped(answer.revision)}.`);
  } catch (failure) {
    work = null;
    setBusy(task, false);
    if (!(failure instanceof Failure)) throw failure;
    refuse(task, asked, failure);
  }
}

/** Disables the form while its write runs, or enables it again. */
function setBusy(task, isBusy) {
  task.submitter.disabled = isBusy;
  for (const field of task.fields) {
    // Select elements do not support `readonly`.
    if (field.localName === 'select') field.disabled = isBusy;
    else field.readOnly = isBusy;
  }
  setText(dialog.querySelector('.cancel'), isBusy ? 'Stop waiting' : 'Cancel');
}

function wait(task, failure) {
  const { happened } = explain(failure);
  let shown = task.place.querySelector('.waiting');
  if (!shown) {
    shown = el('p', { class: 'waiting', role: 'status' });
    task.place.replaceChildren(shown);
  }
  const uncertain = failure.maybeApplied ? ' The outcome is unknown, but a retry applies the write only once.' : '';
  setText(shown, `${happened} Retrying.${uncertain}`);
}

/**
 * Shows a failure. A write with an unknown outcome remains the same write until the user changes it. The highlighted
 * button only reads.
 */
function refuse(task, asked, failure) {
  const isUnknown = failure.maybeApplied;
  const actions = isUnknown ? [button('Read the key', () => look(task), 'primary safe')] : [];
  const note = isUnknown ? `“${task.verb}” retries the same write, which is applied only once.` : '';
  task.place.replaceChildren(failurePanel(failure, { isWrite: true, actions, note }));
  task.failed = isUnknown ? asked : null;
  task.submitter.classList.toggle('second', isUnknown);
  task.fields.forEach((field) => field.addEventListener('input', () => {
    task.failed = null;
    task.submitter.classList.remove('second');
  }, { once: true }));
  (dialog.querySelector('.safe') ?? task.submitter).focus();
}

/** Shows the current state of the key. Entered text is kept. */
function look(task) {
  if (task.typed) {
    task.drop();
    // The new key has a name by now.
    keepDraft({ base: { ...task.base, key: task.key }, fields: task.typed() });
  }
  close();
  task.done({ map: task.map, key: task.key, isRemoved: false });
}

function finish(task, text) {
  task.drop?.();
  close();
  toast(text);
  announce(text);
  task.done({ map: task.map, key: task.key, isRemoved: task.isRemoval });
}

function escape() {
  if (work) work.abort();
  else open?.escape();
}

function close() {
  open = null;
  dialog.close();
  dialog.replaceChildren();
}

function show(content, { escape = close, isChanged = () => false } = {}) {
  open = { escape, isChanged };
  dialog.replaceChildren(content);
  dialog.setAttribute('aria-labelledby', 'editor-title');
  if (!dialog.open) dialog.showModal();
  dialog.querySelector('.safe')?.focus();
}

const keyLine = (key) => el('p', { class: 'sheet-key' }, tagged(keyLabel(key)));

/** Names the map of an entry, unless it is the default one. */
function mapNote({ map }) {
  return map ? el('p', { class: 'note sheet-map' }, 'In the map ', el('strong', {}, map)) : null;
}

/** `leave()` handles Cancel. A running write is ended first. */
function footer(submitter, leave, hint = null) {
  return el('div', { class: 'buttons end' }, hint, button('Cancel', () => (work ? work.abort() : leave()), 'cancel'), submitter);
}

function submitByKeys(event) {
  if (event.key !== 'Enter' || !(event.ctrlKey || event.metaKey)) return;
  event.preventDefault();
  event.currentTarget.requestSubmit();
}

function indent(field) {
  const bytes = field.read();
  if (!bytes) return;
  const { kind, error } = jsonOf(bytes);
  if (kind === null || field.spelling !== 'text') {
    field.complain(kind === null ? `This is not valid JSON. ${error}.` : 'Only the encoding “text” can be formatted.');
    return;
  }
  field.input.value = indentedText(field.input.value);
  // Only typing triggers this event, and the text has changed here too.
  field.input.dispatchEvent(new Event('input'));
}
