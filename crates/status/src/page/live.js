// Applies the changes that the daemon sends, without disturbing the reader.

const page = /** @type {HTMLElement} */ (document.getElementById("page"));
const stale = /** @type {HTMLElement} */ (document.getElementById("stale"));
/** @type {string[]} The lines of the page's HTML, as the server sent them last. */
const lines = [];
/** @type {EventSource | undefined} */
let source;
// The time of the last message.
let heard = Date.now();
// Timers.
let [silence, retry, typing] = [0, 0, 0];

/** Receives the changes of this page. */
function connect() {
  disconnect();
  // Browsers open only six connections to a server, for all tabs together.
  if (document.hidden) return;
  source = new EventSource(location.pathname + location.search);
  source.onmessage = ({ data }) => {
    expectMessage();
    heard = Date.now();
    stale.hidden = true;
    const edits = JSON.parse(data);
    if (!edits.length) return;
    for (const [start, removed, added] of edits) lines.splice(start, removed, ...added);
    showLines();
  };
  source.onerror = () => {
    showLoss();
    // The browser tries again by itself, except after an answer with an error.
    if (source?.readyState === EventSource.CLOSED) retry = setTimeout(connect, 5000);
  };
  expectMessage();
}

function showLines() {
  const next = document.createElement("template");
  next.innerHTML = lines.join("\n");
  const about = next.content.querySelector("footer")?.dataset ?? {};
  if (about.version !== document.documentElement.dataset.version) {
    disconnect();
    location.reload();
    return;
  }
  const focused = document.activeElement;
  replaceChildren(page, next.content);
  document.dispatchEvent(new Event("refreshed"));
  // An element loses the focus when it moves.
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
  document.title = about.title ?? "";
  const icon = document.querySelector("link");
  if (icon && about.icon && icon.href !== about.icon) icon.href = about.icon;
}

function disconnect() {
  source?.close();
  clearTimeout(silence);
  clearTimeout(retry);
}

/** The daemon sends something every 5 seconds. If its machine has failed, nothing else tells. */
function expectMessage() {
  clearTimeout(silence);
  silence = setTimeout(() => {
    showLoss();
    connect();
  }, 15000);
}

function showLoss() {
  if (stale.hidden) stale.textContent = `No connection since ${new Date(heard).toISOString().slice(0, 19)}Z: everything below is old.`;
  stale.hidden = false;
}

/** @param {Node} node */
const idOf = (node) => (node instanceof Element ? node.id : "");

/**
 * Gives an element the children of another one. Elements that are in both stay, with their focus, their selection, and what the
 * reader has expanded: those with the same id, or without an id in the same place.
 * @param {Element} old
 * @param {ParentNode} next
 */
function replaceChildren(old, next) {
  const ids = new Set(Array.from(next.children, (child) => child.id));
  /** @type {Map<string, ChildNode>} */
  const known = new Map();
  for (const child of Array.from(old.children)) {
    if (!child.id) continue;
    if (ids.has(child.id)) known.set(child.id, child);
    else {
      // The line break after it.
      if (child.nextSibling?.nodeType === Node.TEXT_NODE) child.nextSibling.remove();
      child.remove();
    }
  }
  let place = old.firstChild;
  for (const wanted of Array.from(next.childNodes)) {
    const isSame = place && !idOf(place) && place.nodeName === wanted.nodeName;
    const kept = idOf(wanted) ? known.get(idOf(wanted)) : isSame ? place : undefined;
    if (!kept) {
      old.insertBefore(wanted, place);
      continue;
    }
    if (kept === place) place = place.nextSibling;
    else old.insertBefore(kept, place);
    if (kept instanceof Element && wanted instanceof Element) replaceElement(kept, wanted);
    else if (kept.nodeValue !== wanted.nodeValue) kept.nodeValue = wanted.nodeValue;
  }
  while (place) {
    const following = place.nextSibling;
    place.remove();
    place = following;
  }
}

/** @param {Element} old @param {Element} next */
function replaceElement(old, next) {
  // Scripts write the content of these.
  if (old.matches("output, .copy")) return;
  // The reader's choice holds until the service fails or recovers. A service with the focus in it is not collapsed.
  const isOpen = next.hasAttribute("data-open");
  if (isOpen !== old.hasAttribute("data-open") && !old.contains(document.activeElement)) old.toggleAttribute("open", isOpen);
  for (const { name } of Array.from(old.attributes)) {
    if (name !== "open" && !next.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (name !== "open" && old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  replaceChildren(old, next);
}

document.addEventListener("input", ({ target }) => {
  if (!(target instanceof HTMLInputElement) || target.id !== "filter") return;
  history.replaceState(null, "", target.value ? `?filter=${encodeURIComponent(target.value)}` : location.pathname);
  clearTimeout(typing);
  typing = setTimeout(connect, 200);
});

addEventListener("popstate", () => {
  const filter = document.getElementById("filter");
  if (filter instanceof HTMLInputElement) filter.value = new URLSearchParams(location.search).get("filter") ?? "";
  connect();
});

document.addEventListener("visibilitychange", () => (document.hidden ? disconnect() : connect()));
connect();
