// The token that a console without a login needs for records and changes.
//
// It is no cookie, because browsers send cookies to every port of a host. Local storage belongs to one
// port, and lets a link open in a new tab.

const KEY = "token";

/**
 * Takes a token, or a URL that has one. Returns whether the text was either.
 * @param {string} text
 */
export function saveToken(text) {
  const token = /(?:^|#token=)([0-9a-f]{32})\b/.exec(text.trim())?.[1];
  if (token) localStorage.setItem(KEY, token);
  return Boolean(token);
}

/** Moves the token out of the address bar, from where it would get into bookmarks and shared links. */
export function takeTokenFromUrl() {
  if (!location.hash.startsWith("#token=")) return;
  saveToken(location.hash);
  history.replaceState(null, "", location.pathname);
}

/** @returns {Record<string, string>} */
export function tokenHeader() {
  const token = localStorage.getItem(KEY);
  return token ? { "Highwater-Token": token } : {};
}
