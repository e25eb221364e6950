// The user of this page. The page is reloaded for another user, so that no view, field or timer keeps data of the
// previous one.

const TOKEN = 'raftmap-token';
/** Whether the server has accepted the user of this tab. */
const SEEN = 'raftmap-seen';
const VISIT = 'raftmap-visit';
const ENDED = 'raftmap-ended';

/**
 * `raftmap console` and `raftmap dev` open the local console with a token in the URL. It is removed from the URL and
 * from the history immediately. Servers with TLS accept no token in the URL, because a link could sign the user in as
 * someone else. Returns whether the token is a new one.
 */
function takeFromAddress() {
  const given = location.protocol === 'http:' ? /^#token=([\x21-\x7e]+)$/.exec(location.hash) : null;
  if (!given) return false;
  history.replaceState(null, '', location.pathname);
  if (sessionStorage.getItem(TOKEN) === given[1]) return false;
  sessionStorage.setItem(TOKEN, given[1]);
  sessionStorage.removeItem(SEEN);
  sessionStorage.setItem(VISIT, String(Number(sessionStorage.getItem(VISIT) ?? 0) + 1));
  return true;
}
takeFromAddress();

/** The token for all calls of this page; empty if there is none. It is only stored in this tab. */
export const token = sessionStorage.getItem(TOKEN) ?? '';

export const hasToken = () => token !== '';

/** Identifies the current user among those of this tab, because history entries belong to a user. */
export const visit = Number(sessionStorage.getItem(VISIT) ?? 0);

/** Whether the page was reloaded because the server rejected the token. */
export const isAfterEnd = sessionStorage.getItem(ENDED) !== null;
sessionStorage.removeItem(ENDED);

let isSeen = sessionStorage.getItem(SEEN) !== null;

/** The server has accepted this user. */
export function seen() {
  if (isSeen || isOver) return;
  isSeen = true;
  sessionStorage.setItem(SEEN, 'yes');
}

let isOver = false;

/** Whether the page is about to be reloaded for another user. Unsaved text is dropped then. */
export const isEnding = () => isOver;

/** Reloads the page with another token; empty for none. */
export function change(text) {
  isOver = true;
  if (text) sessionStorage.setItem(TOKEN, text);
  else sessionStorage.removeItem(TOKEN);
  if (isSeen) {
    sessionStorage.removeItem(SEEN);
    sessionStorage.setItem(VISIT, String(visit + 1));
  }
  location.reload();
}

/** The server rejects this user. If it accepted the user before, the page is reloaded. */
export function refused() {
  if (isOver || (!hasToken() && !isSeen)) return;
  // An invalid token is not sent again, because servers count refusals.
  if (hasToken()) sessionStorage.setItem(ENDED, 'yes');
  change('');
}

// An address that is pasted into this tab differs only in its fragment, so the browser does not load the page again.
addEventListener('popstate', () => {
  if (!takeFromAddress()) return;
  isOver = true;
  location.reload();
});

// Browsers may keep a page with all of its contents, and restore it for the back button.
addEventListener('pagehide', () => {
  document.documentElement.style.display = 'none';
});
addEventListener('pageshow', ({ persisted }) => {
  if (!persisted) return;
  const isSame = (sessionStorage.getItem(TOKEN) ?? '') === token && Number(sessionStorage.getItem(VISIT) ?? 0) === visit;
  // A page of the same user is restored with its unsaved text.
  if (isSame && !isOver) document.documentElement.style.display = '';
  else {
    isOver = true;
    location.reload();
  }
});
