// Converts keys and values between bytes and editable text, without loss.

const UTF8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const ENCODER = new TextEncoder();

/** Control characters that do not occur in ordinary text. Tabs and line breaks are allowed. */
const CONTROL = /[\u0000-\u0008\u000b\u000c\u000e-\u001f\u007f-\u009f]/;

export const utf8 = (text) => ENCODER.encode(text);

/** Decodes bytes as text; `null` if they are not valid text. */
export function textOf(bytes) {
  try {
    const text = UTF8.decode(bytes);
    return CONTROL.test(text) ? null : text;
  } catch {
    return null;
  }
}

/**
 * Decodes bytes as text that an input field returns unchanged; `null` if there is none. Browsers normalize line breaks,
 * and remove them in single-line fields.
 */
export function typedText(bytes, { hasLines = false } = {}) {
  const text = textOf(bytes);
  return text === null || (hasLines ? /\r/ : /[\r\n]/).test(text) ? null : text;
}

export function toBase64(bytes) {
  let binary = '';
  for (let at = 0; at < bytes.length; at += 0x8000) {
    binary += String.fromCharCode(...bytes.subarray(at, at + 0x8000));
  }
  return btoa(binary);
}

/** Accepts both Base64 alphabets, with or without padding; `null` if malformed. */
export function fromBase64(text) {
  const standard = text.replace(/\s/g, '').replaceAll('-', '+').replaceAll('_', '/');
  try {
    return Uint8Array.from(atob(standard), (letter) => letter.charCodeAt(0));
  } catch {
    return null;
  }
}

/** For URLs: without characters that have a meaning there. */
export const toBase64Url = (bytes) => toBase64(bytes).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');

export function toHex(bytes) {
  let hex = '';
  for (const byte of bytes) hex += byte.toString(16).padStart(2, '0');
  return hex;
}

/** Accepts spaces between the digits; `null` if malformed. */
function fromHex(text) {
  const digits = text.replace(/\s/g, '');
  if (digits.length % 2 !== 0 || /[^0-9a-f]/i.test(digits)) return null;
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** Encodes a text as bytes. The encoding is `text`, `hex` or `base64`; `null` if malformed. */
export function decode(text, encoding) {
  if (encoding === 'hex') return fromHex(text);
  return encoding === 'base64' ? fromBase64(text) : utf8(text);
}

export function encode(bytes, encoding) {
  if (encoding === 'hex') return toHex(bytes);
  return encoding === 'base64' ? toBase64(bytes) : textOf(bytes);
}

export function isEqual(a, b) {
  return a.length === b.length && a.every((byte, at) => byte === b[at]);
}

export function startsWith(bytes, prefix) {
  return bytes.length >= prefix.length && prefix.every((byte, at) => byte === bytes[at]);
}

/** The first key after all keys with `prefix`; empty if there is none, so that the range has no end. */
export function endOfPrefix(prefix) {
  const last = prefix.findLastIndex((byte) => byte < 255);
  const end = prefix.slice(0, last + 1);
  if (last >= 0) end[last] += 1;
  return end;
}

/** The key that directly follows `key`. */
export const next = (key) => new Uint8Array([...key, 0]);

/** Characters that are invisible, look like a space, or change the text direction. */
const UNSEEN = /[\p{Default_Ignorable_Code_Point}\p{Zl}\p{Zp}\u2800\ufff9-\ufffb]|(?! )\p{Zs}/gu;

const codeOf = (letter) => `⟨U+${letter.codePointAt(0).toString(16).toUpperCase().padStart(4, '0')}⟩`;

/** A text in one line, with a sign for each character that could not be seen. */
export function visible(text) {
  const end = text.split('').findLastIndex((letter) => letter !== ' ') + 1;
  return text.slice(0, end).replaceAll('\n', '⏎').replaceAll('\r', '␍').replaceAll('\t', '⇥').replace(UNSEEN, codeOf)
    + '␠'.repeat(text.length - end);
}

/** A hex dump: offset, digits and letters. `width`: bytes in a line, 8 or 16. */
export function hexDump(bytes, count, width = 16) {
  const lines = [];
  for (let at = 0; at < Math.min(bytes.length, count); at += width) {
    const row = bytes.subarray(at, Math.min(at + width, count));
    const digits = Array.from(row, (byte) => byte.toString(16).padStart(2, '0'));
    const halves = [digits.slice(0, 8).join(' '), digits.slice(8).join(' ')].join('  ').trimEnd();
    const letters = Array.from(row, (byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : '·')).join('');
    lines.push(`${at.toString(16).padStart(6, '0')}  ${halves.padEnd(width === 16 ? 49 : 24)} ${letters}`);
  }
  return lines.join('\n');
}
