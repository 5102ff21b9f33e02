// Functions that examine the open page.

/** @typedef {{ id: string, nodes: { html: string, failureSummary: string }[] }} Violation */

/**
 * Returns what axe-core finds, whatever its impact.
 * @param {{ run(options: object): Promise<{ violations: Violation[] }> }} axe
 * @param {boolean} onlyColours
 */
async function violations(axe, onlyColours) {
  const runOnly = onlyColours ? ["color-contrast", "link-in-text-block"] : undefined;
  const { violations } = await axe.run({ runOnly, resultTypes: ["violations"], selectors: false, preload: false });
  return violations.map(({ id, nodes: [first] }) => `${id}: ${first.html.slice(0, 160)}: ${first.failureSummary}`);
}

/** Returns the faults for which axe-core has no rule. */
function layoutFaults() {
  /** @type {string[]} */
  const faults = [];
  /** @param {string} text @param {Element} element */
  const add = (text, element = document.body) => faults.push(`${text}: ${element.outerHTML.slice(0, 160)}`);
  if (document.querySelectorAll("h1").length !== 1) add("not one h1");
  const ids = new Set();
  for (const element of document.querySelectorAll("[id]")) {
    if (ids.has(element.id)) add("repeated id", element);
    ids.add(element.id);
  }
  for (const table of document.querySelectorAll("table")) if (!table.tHead) add("no header", table);
  for (const head of document.querySelectorAll(":is(.versions, .realservers) thead")) {
    if (getComputedStyle(head).position === "absolute") add("figures without visible headings", head);
  }
  for (const row of document.querySelectorAll(".realservers tr")) {
    const hasWholeReason = !row.querySelector(".good");
    if (!hasWholeReason && row.getBoundingClientRect().height > 38) add("more than one line", row);
  }
  for (const figure of document.querySelectorAll("figure")) {
    // As time passes, each label is centred on the right edge of the plot.
    const room = figure.getBoundingClientRect().right - (figure.querySelector(".plot")?.getBoundingClientRect().right ?? 0);
    const label = figure.querySelector(".times [dy]");
    if (label && label.getBoundingClientRect().width / 2 > room) add("clipped at the edge", label);
  }
  // On a phone, `innerWidth` grows with the content.
  const { scrollWidth, clientWidth } = document.documentElement;
  if (scrollWidth > clientWidth) {
    const wide = Array.from(document.querySelectorAll("body *")).find((it) => it.getBoundingClientRect().right > clientWidth + 1);
    add(`wider than the window (${scrollWidth} > ${clientWidth})`, wide);
  }
  return faults;
}

/** Returns the text that a reader sees without scrolling. */
function firstScreen() {
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  const range = document.createRange();
  let seen = "";
  while (texts.nextNode()) {
    range.selectNode(texts.currentNode);
    const { width, bottom } = range.getBoundingClientRect();
    const isHidden = texts.currentNode.parentElement?.closest(".unseen, details:not([open]) > :not(summary)");
    if (width > 0 && bottom <= innerHeight && !isHidden) seen += ` ${texts.currentNode.nodeValue}`;
  }
  return seen.replace(/\s+/g, " ");
}
