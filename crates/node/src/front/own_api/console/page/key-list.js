// The list of keys and folders. Only visible rows are elements, so folders of any size can be scrolled. The list is a
// single tab stop: it has the focus, and marks the active row.

import { commonEnds } from './diff.js';
import { el, setAttribute } from './dom.js';
import { isSameRow } from './key-tree.js';
import { storedLabel } from './labels.js';
import { typedLabel } from './tuples.js';

/** The number of rows to draw, and of children to read, beyond the visible ones. */
const MARGIN = 12;
/** The maximum indentation, which leaves room for names. */
const INDENTS_MAX = 8;
/** How much of a name's beginning always stays in sight, and how much stays before its first difference. */
const HEAD_LEAST = 12;
const LEAD_IN = 8;

function labelOf({ rest, entry, name, bytes }) {
  if (rest) return { label: rest.failure ? 'Not loaded' : 'Loading', tag: null };
  return (entry && typedLabel(bytes)) ?? storedLabel(name);
}

/** If a name is too long, the part that it shares with its neighbors is cut first, so that the rows differ. */
function nameParts(label, neighbors) {
  const letters = [...label];
  const shared = Math.max(0, ...neighbors.map((row) => commonEnds(letters, [...labelOf(row).label])[0]));
  const split = shared - LEAD_IN;
  if (split < HEAD_LEAST) return [el('span', {}, label)];
  return [el('span', {}, letters.slice(0, split).join('')), el('span', { class: 'key-tail' }, letters.slice(split).join(''))];
}

export class KeyList {
  /** `choose(row)`: a key or folder was selected. `more(folder)`: further children of it will soon be visible. */
  constructor(place, { choose, more }) {
    Object.assign(this, { place, choose, more, rows: [], at: 0, isChosen: () => false, drawing: 0 });
    const later = () => {
      this.drawing ||= requestAnimationFrame(() => this.draw());
    };
    place.addEventListener('scroll', later, { passive: true });
    addEventListener('scroll', later, { passive: true });
    addEventListener('resize', later);
    place.addEventListener('keydown', (event) => this.key(event));
    place.addEventListener('click', (event) => {
      const item = event.target.closest('[role=treeitem]');
      if (!item) return;
      this.at = Number(item.dataset.at);
      this.act();
    });
  }

  /** Shows these rows. The active row is kept, if it still exists. `isChosen(row)`: whether its value is shown. */
  show(rows, isChosen) {
    const meant = this.rows[this.at];
    const there = meant ? rows.findIndex((row) => isSameRow(row, meant)) : -1;
    const isNear = there >= 0 && Math.abs(there - this.at) <= 2 * MARGIN;
    Object.assign(this, { rows, isChosen, at: isNear ? there : Math.max(0, Math.min(this.at, rows.length - 1)) });
    this.place.classList.toggle('has-folders', rows.some((row) => row.folder));
    this.draw();
  }

  /** Activates another row and scrolls to it. */
  mean(at) {
    if (this.rows.length === 0) return;
    this.at = Math.min(this.rows.length - 1, Math.max(0, at));
    const height = this.height();
    const { place } = this;
    const box = place.getBoundingClientRect();
    if (place.scrollHeight > place.clientHeight) {
      place.scrollTop = Math.min(this.at * height, Math.max(place.scrollTop, (this.at + 1) * height - place.clientHeight));
    } else {
      const top = box.top + this.at * height;
      // The page header covers the area behind it.
      if (top < height * 3) scrollBy(0, top - height * 3);
      else if (top + height > innerHeight) scrollBy(0, top + height - innerHeight);
    }
    this.draw();
  }

  focus(at = this.at) {
    this.place.focus({ preventScroll: true });
    this.mean(at);
  }

  height() {
    return parseFloat(getComputedStyle(this.place).getPropertyValue('--row'));
  }

  /** The first and the last row to draw. */
  range(scrolled) {
    const { place, rows } = this;
    const height = this.height();
    const { top } = place.getBoundingClientRect();
    const first = Math.floor((scrolled + Math.max(0, -top)) / height) - MARGIN;
    const last = Math.ceil((scrolled + Math.min(place.clientHeight, innerHeight - top)) / height) + MARGIN;
    return [Math.max(0, Math.min(first, rows.length - 2 * MARGIN)), Math.min(rows.length, Math.max(last, 2 * MARGIN))];
  }

  draw() {
    cancelAnimationFrame(this.drawing);
    this.drawing = 0;
    const { place, rows } = this;
    const top = place.scrollTop;
    const room = (before, drawn) => {
      place.style.setProperty('--before', before);
      place.style.setProperty('--after', Math.max(0, rows.length - before - drawn));
    };
    // The visible rows depend on the height of the whole list.
    room(0, place.childElementCount);
    const [first, last] = this.range(top);
    room(first, last - first);
    const items = rows.slice(first, last).map((row, at) => this.item(row, first + at));
    // Unchanged rows are kept, since the user may be clicking on them.
    const isSame = items.length === place.children.length && items.every((item, at) => item.isEqualNode(place.children[at]));
    if (!isSame) place.replaceChildren(...items);
    place.scrollTop = top;
    setAttribute(place, 'aria-activedescendant', this.at >= first && this.at < last ? `key-${this.at}` : null);
    for (const { rest } of rows.slice(first, last)) if (rest && !rest.failure) this.more(rest);
  }

  item(row, at) {
    const { folder, entry, rest } = row;
    const isOpen = folder && String(folder.isOpen);
    const { label, tag } = labelOf(row);
    const neighbors = [this.rows[at - 1], this.rows[at + 1]].filter(Boolean);
    const item = el('li', {
      id: `key-${at}`, class: `key${at === this.at ? ' meant' : ''}${rest ? ' rest' : ''}`, role: 'treeitem', 'data-at': at,
      'aria-level': row.depth + 1, 'aria-posinset': row.place, 'aria-setsize': row.count, 'aria-expanded': isOpen,
      'aria-selected': String(this.isChosen(row)), title: rest ? null : label,
    },
    folder && el('span', { class: 'fold', 'aria-hidden': 'true' }),
    el('span', { class: 'key-name' }, nameParts(label, neighbors)),
    tag && el('span', { class: 'tag' }, tag),
    entry?.expiresAtMs > 0 && el('span', { class: 'tag' }, 'expires'));
    // The content security policy forbids style attributes.
    item.style.setProperty('--depth', Math.min(row.depth, INDENTS_MAX));
    return item;
  }

  act() {
    const row = this.rows[this.at];
    if (row?.rest) this.more(row.rest);
    else if (row) this.choose(row);
    this.draw();
  }

  key(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    const row = this.rows[this.at];
    const page = Math.max(1, Math.floor(Math.min(this.place.clientHeight, innerHeight) / this.height()) - 1);
    const steps = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page, Home: -Infinity, End: Infinity };
    if (event.key in steps) this.mean(this.at + steps[event.key]);
    else if (event.key === 'Enter' || event.key === ' ') this.act();
    else if (event.key === 'ArrowRight' && row?.folder?.isOpen) this.mean(this.at + 1);
    else if (event.key === (row?.folder?.isOpen ? 'ArrowLeft' : 'ArrowRight') && row?.folder) this.act();
    else if (event.key === 'ArrowLeft' && row?.parent) this.mean(this.rows.indexOf(row.parent));
    else return;
    event.preventDefault();
  }
}
