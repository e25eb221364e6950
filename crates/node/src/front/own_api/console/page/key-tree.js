// The tree of keys and folders as far as it was read, and its visible rows.

import { endOfPrefix, isEqual, startsWith, toHex } from './bytes.js';
import { childrenOf, folderOf } from './folders.js';

/** The number of children to read at first. It increases with each request. */
const COUNT_FIRST = 60;
const COUNT_MAX = 1000;

/** A folder, or the root of the search. */
class Folder {
  constructor(prefix, depth, end = endOfPrefix(prefix)) {
    Object.assign(this, { prefix, end, depth, isOpen: false, children: [], from: prefix, isLoading: false, failure: null });
  }
}

export class KeyTree {
  /** `scan` reads a page of keys: see folders.js. With `end`, the tree has only the keys before it. */
  constructor({ prefix, end }, scan) {
    this.scan = scan;
    this.root = new Folder(prefix, 0, end);
    this.root.isOpen = true;
    /** Increases with each change of the tree. */
    this.changes = 0;
  }

  /** Reads further children of a folder. */
  async load(folder, count = Math.min(COUNT_MAX, Math.max(COUNT_FIRST, folder.children.length))) {
    if (folder.isLoading || !folder.from) return;
    folder.isLoading = true;
    try {
      const { children, from } = await childrenOf({ prefix: folder.prefix, from: folder.from, end: folder.end, count, scan: this.scan });
      for (const child of children) {
        folder.children.push(child.folder ? new Folder(child.folder, folder.depth + 1) : child.entry);
      }
      Object.assign(folder, { from, failure: null });
      this.changes += 1;
    } catch (failure) {
      folder.failure = failure;
      throw failure;
    } finally {
      folder.isLoading = false;
    }
  }

  /** Opens a folder. If its only child is a folder, opens that too. */
  async open(folder) {
    folder.isOpen = true;
    this.changes += 1;
    if (folder.children.length === 0) await this.load(folder);
    const [only] = folder.children;
    if (!folder.from && folder.children.length === 1 && only instanceof Folder) await this.open(only);
  }

  close(folder) {
    folder.isOpen = false;
    this.changes += 1;
  }

  /** Opens the folders that contain a key, as far as they were read. */
  async reveal(key) {
    let folder = this.root;
    while (folder && startsWith(key, folder.prefix)) {
      if (!folder.isOpen) await this.open(folder);
      const prefix = folderOf(key, folder.prefix);
      folder = prefix && folder.children.find((child) => child instanceof Folder && isEqual(child.prefix, prefix));
    }
  }

  /**
   * Brings this tree to the state of `other`: the same folders are open, and have at least as many children. Repeated
   * calls only read what is missing.
   */
  async follow(other) {
    const copy = async (to, from) => {
      to.isOpen = from.isOpen;
      if (!from.isOpen) return;
      while (to.from && to.children.length < Math.max(1, from.children.length)) {
        await this.load(to, Math.max(COUNT_FIRST, from.children.length - to.children.length));
      }
      const folders = new Map(to.children.filter(isFolder).map((child) => [toHex(child.prefix), child]));
      for (const child of from.children.filter(isFolder)) {
        const same = folders.get(toHex(child.prefix));
        if (same) await copy(same, child);
      }
    };
    await copy(this.root, other.root);
  }

  /**
   * The visible rows, from top to bottom: `{ bytes, name, depth }` with `folder` or `entry`. A row with `rest` stands
   * for the unread children of that folder. `name` is the key without its folder, and `parent` is the folder's row.
   * `place` is the position among `count` siblings; -1 if their number is unknown.
   */
  rows() {
    const rows = [];
    const add = (folder, parent) => {
      const count = folder.from ? -1 : folder.children.length;
      for (const [at, child] of folder.children.entries()) {
        const bytes = isFolder(child) ? child.prefix : child.key;
        const name = parent ? bytes.subarray(folder.prefix.length) : bytes;
        const row = { bytes, name: name.length > 0 ? name : bytes, depth: folder.depth, parent, place: at + 1, count };
        rows.push(row);
        if (!isFolder(child)) row.entry = child;
        else {
          row.folder = child;
          if (child.isOpen) add(child, row);
        }
      }
      if (folder.from) rows.push({ rest: folder, bytes: folder.from, depth: folder.depth, parent });
    };
    add(this.root, null);
    return rows;
  }
}

export const isFolder = (child) => child instanceof Folder;

/** Whether two rows, also of different trees, stand for the same key or folder. */
export function isSameRow(a, b) {
  return Boolean(a.folder) === Boolean(b.folder) && Boolean(a.rest) === Boolean(b.rest) && isEqual(a.bytes, b.bytes);
}
