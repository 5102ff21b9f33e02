// The buttons that copy commands, the key for the filter, tooltips, and anchors.

document.documentElement.classList.add("scripted");

document.addEventListener("click", async ({ target }) => {
  if (!(target instanceof Element) || !target.matches(".copy") || !target.previousElementSibling) return;
  const command = target.previousElementSibling;
  try {
    await navigator.clipboard.writeText(command.textContent ?? "");
    target.textContent = "Copied";
  } catch {
    // The clipboard API needs HTTPS or loopback.
    getSelection()?.selectAllChildren(command);
    target.textContent = document.execCommand("copy") ? "Copied" : "Selected";
  }
  setTimeout(() => (target.textContent = "Copy"), 2000);
});

document.addEventListener("keydown", (event) => {
  const filter = document.getElementById("filter");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.altKey || !filter || event.target === filter) return;
  event.preventDefault();
  filter.focus();
});

/** Gives the cell under the pointer its whole text as a tooltip, if its line is too short for it. */
function explainCell() {
  const cell = document.querySelector(".realservers tr > :hover");
  if (cell instanceof HTMLElement && cell.scrollWidth > cell.clientWidth) cell.title = cell.innerText;
}

document.addEventListener("pointerover", explainCell);
document.addEventListener("refreshed", explainCell);

/** Expands what the anchor names. If the overview has no room for it, opens the page that has it. */
function followAnchor() {
  const target = document.querySelector(":target:not(#omitted *)");
  const details = target?.closest("details");
  if (details) details.open = true;
  target?.scrollIntoView();
  if (target || location.pathname !== "/") return;
  const id = location.hash.slice(1).replace(/^problem\/[^/]*\/(\w+)%20(.*)\/\d+$/, "$1/$2");
  const object = id.replace(/^path-to\//, "service/").replace(/^path\//, "vip/");
  if (/^(service|realserver|vip|node)\/./.test(object)) location.replace(`/${object}`);
  if (id.startsWith("event/")) location.replace(`/events#${id}`);
}

addEventListener("load", followAnchor);
addEventListener("hashchange", followAnchor);
