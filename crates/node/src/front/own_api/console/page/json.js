// Formats JSON with indentation. Only whitespace changes: numbers keep all digits, and duplicate names are kept.

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g;
const OPENING = { '{': '}', '[': ']' };
/** Without a limit, the size of the indentation would grow with the square of the depth. */
const INDENTS_MAX = 40;
const UTF8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** `{ kind, error }`: the JSON type of a stored value, such as `object`; or `null`, and why it is not JSON. */
export function jsonOf(bytes) {
  try {
    const value = JSON.parse(UTF8.decode(bytes));
    return { kind: value === null ? 'null' : Array.isArray(value) ? 'array' : typeof value, error: '' };
  } catch (error) {
    return { kind: null, error: error instanceof SyntaxError ? error.message : 'Yours is not UTF-8' };
  }
}

/** Whether the text is a JSON object or array. A single number or word is treated as text. */
export function isJson(text) {
  if (!/^\s*[{[]/.test(text)) return false;
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Splits JSON into indented parts: `{ text, kind }` with `name`, `string`, `word` and `mark`. The text must be valid
 * JSON.
 */
export function indented(text) {
  const tokens = text.match(TOKEN) ?? [];
  const parts = [];
  let depth = 0;
  const line = () => parts.push({ kind: 'mark', text: `\n${'  '.repeat(Math.min(depth, INDENTS_MAX))}` });
  tokens.forEach((token, at) => {
    const following = tokens[at + 1];
    if (token in OPENING) {
      parts.push({ kind: 'mark', text: token });
      if (following === OPENING[token]) return;
      depth += 1;
      line();
    } else if (token === '}' || token === ']') {
      if (!(tokens[at - 1] in OPENING)) {
        depth -= 1;
        line();
      }
      parts.push({ kind: 'mark', text: token });
    } else if (token === ',') {
      parts.push({ kind: 'mark', text: token });
      line();
    } else if (token === ':') {
      parts.push({ kind: 'mark', text: ': ' });
    } else {
      const string = following === ':' ? 'name' : 'string';
      parts.push({ kind: token.startsWith('"') ? string : 'word', text: token });
    }
  });
  return parts;
}

/** The same as a single string. */
export const indentedText = (text) => indented(text).map((part) => part.text).join('');
