// Form fields for a key: bytes in one of three encodings, and the expiry.

import { decode, encode, isEqual, typedText } from './bytes.js';
import { expiryText } from './cluster-time.js';
import { el, setAttribute, setText } from './dom.js';
import { UNCHANGED } from './write.js';

const SPELLINGS = ['text', 'hex', 'base64'];
/** Messages for invalid and missing input. */
export const MALFORMED = {
  text: 'These bytes cannot be edited as text.',
  hex: 'Enter hex as pairs of the digits 0 to 9 and a to f.',
  base64: 'This is not valid base64.',
};
export const UNDECIDED = 'undecided';
const UNITS = { seconds: 1000, minutes: 60_000, hours: 3_600_000, days: 86_400_000 };

/** A field for bytes. `lines`: its height, if it has several lines. `draft`: earlier input from `draft()`. */
export class BytesField {
  constructor({ id, label, bytes, lines = 0, draft = null }) {
    Object.assign(this, { bytes, hasLines: lines > 0 });
    this.spelling = draft?.spelling ?? (this.isSafeText(bytes) ? 'text' : 'hex');
    const options = { id, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', 'aria-describedby': `${id}-error` };
    this.input = lines > 0 ? el('textarea', { ...options, rows: lines }) : el('input', { ...options, type: 'text' });
    this.input.value = draft?.text ?? encode(bytes, this.spelling);
    this.error = el('p', { class: 'field-error', id: `${id}-error`, role: 'alert' });
    this.chooser = el('select', { 'aria-label': `Encoding of the ${label.toLowerCase()}`, change: () => this.respell() },
      SPELLINGS.map((value) => el('option', { value, selected: value === this.spelling }, value)));
    this.extras = el('span', { class: 'field-extras' }, this.chooser);
    this.element = el('div', { class: 'field' },
      el('div', { class: 'field-head' }, el('label', { for: id }, label), this.extras), this.input, this.error);
    this.input.addEventListener('input', () => this.complain(''));
  }

  isSafeText(bytes) {
    return typedText(bytes, this) !== null;
  }

  /** The input, whether or not it is valid. */
  draft() {
    return { text: this.input.value, spelling: this.spelling };
  }

  /** Whether the input has changed. */
  isChanged() {
    const bytes = decode(this.input.value, this.spelling);
    return !bytes || !isEqual(bytes, this.bytes);
  }

  /** The bytes; `null` after showing an error message. */
  read() {
    const bytes = decode(this.input.value, this.spelling);
    this.complain(bytes ? '' : MALFORMED[this.spelling]);
    return bytes;
  }

  write(bytes) {
    if (this.spelling === 'text' && !this.isSafeText(bytes)) this.spelling = 'hex';
    this.chooser.value = this.spelling;
    this.input.value = encode(bytes, this.spelling);
  }

  complain(text) {
    setText(this.error, text);
    setAttribute(this.input, 'aria-invalid', text !== '');
  }

  /** Converts the input to another encoding, if possible. */
  respell() {
    const wanted = this.chooser.value;
    const bytes = this.read();
    this.chooser.value = this.spelling;
    if (!bytes) return;
    if (wanted === 'text' && !this.isSafeText(bytes)) {
      this.complain(MALFORMED.text);
      return;
    }
    this.spelling = wanted;
    this.write(bytes);
  }
}

/**
 * A field for the expiry of a key. `expiresAtMs`: the current expiry; `'0'` if it never expires; `null` for a new key.
 * `draft`: an earlier choice from `draft()`; with the choice `UNDECIDED`, the user has to make one.
 */
export class ExpiryField {
  constructor(expiresAtMs, draft = null) {
    this.choice = el('select', { id: 'expiry', change: () => this.follow() },
      expiresAtMs !== null && el('option', { value: 'keep' }, `unchanged, ${expiryText(expiresAtMs)}`),
      el('option', { value: 'never' }, 'never'),
      el('option', { value: 'after' }, 'after …'));
    this.count = el('input', { type: 'number', min: 1, max: 999_999, value: 60, 'aria-label': 'Time until it expires' });
    this.unit = el('select', { 'aria-label': 'Unit' },
      Object.keys(UNITS).map((unit) => el('option', { value: unit }, unit)));
    this.error = el('p', { class: 'field-error', role: 'alert' });
    this.element = el('div', { class: 'field' },
      el('div', { class: 'expiry' }, el('label', { for: 'expiry' }, 'Expires'), this.choice, this.count, this.unit), this.error);
    this.first = this.choice.value;
    if (draft) [this.count.value, this.unit.value] = [draft.count, draft.unit];
    if (draft?.choice === UNDECIDED) this.choice.prepend(el('option', { value: UNDECIDED }, 'choose …'));
    if (draft && draft.choice !== 'keep') this.choice.value = draft.choice;
    this.follow();
  }

  draft() {
    return { choice: this.choice.value, count: this.count.value, unit: this.unit.value };
  }

  isChanged() {
    return this.choice.value !== this.first;
  }

  follow() {
    const isCounted = this.choice.value === 'after';
    this.count.hidden = !isCounted;
    // Browsers also validate hidden fields, but could not show their errors.
    this.count.disabled = !isCounted;
    this.unit.hidden = !isCounted;
    setText(this.error, '');
  }

  /** `why`: a sentence that says why no choice is obvious. */
  ask(why = '') {
    setText(this.error, `${why} Choose when the key expires.`.trim());
    this.choice.focus();
  }

  /**
   * The lifetime of the key in milliseconds; 0 if it never expires; or `UNCHANGED`; `null` after showing an error
   * message.
   */
  read() {
    setText(this.error, '');
    if (this.choice.value === UNDECIDED) {
      this.ask();
      return null;
    }
    if (this.choice.value === 'never') return 0;
    if (this.choice.value === 'keep') return UNCHANGED;
    const count = Number(this.count.value);
    const isSound = Number.isInteger(count) && count > 0;
    setText(this.error, isSound ? '' : 'Enter a whole number from 1.');
    return isSound ? count * UNITS[this.unit.value] : null;
  }
}
