// Creates elements without HTML, so that data from the map is only ever shown as text.

const SVG = 'http://www.w3.org/2000/svg';

/** Creates an element. A function as an attribute listens to the event of that name. Empty attributes are omitted. */
export function el(name, attributes = {}, ...children) {
  return fill(document.createElement(name), attributes, children);
}

/** Creates an SVG element in the same way. */
export function svg(name, attributes = {}, ...children) {
  return fill(document.createElementNS(SVG, name), attributes, children);
}

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (typeof value === 'function') element.addEventListener(name, value);
    else element.setAttribute(name, value === true ? '' : value);
  }
  element.append(...children.flat().filter((child) => child !== null && child !== undefined && child !== false));
  return element;
}

/** Creates a button with an action. `kind` is its style. */
export const button = (label, click, kind = null) => el('button', { type: 'button', class: kind, click }, label);

/** The element of the page with this ID. */
export const byId = (id) => document.getElementById(id);

/** Sets the text of an element only if it changes, which preserves selections and does not disturb screen readers. */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Sets or removes an attribute if it changes. */
export function setAttribute(element, name, value) {
  if (value === null || value === undefined || value === false) element.removeAttribute(name);
  else if (element.getAttribute(name) !== String(value)) element.setAttribute(name, value);
}

/** Announces a text to screen readers. */
export function announce(text) {
  byId('announcer').textContent = text;
}

/** Shows a short message that disappears automatically. */
export function toast(text) {
  const shown = byId('toast');
  shown.textContent = text;
  shown.classList.add('shown');
  clearTimeout(toast.timer);
  toast.timer = setTimeout(() => shown.classList.remove('shown'), 4000);
}
