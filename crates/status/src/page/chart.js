// Shows the values of a chart under the pointer, or at the time that the arrow keys select.
"use strict";

/** @type {{ plot: HTMLElement, index: number } | undefined} */
let cursor;

/** @param {HTMLElement} element */
const valuesOf = (element) => (element.dataset.values ?? "").split(",");

/** @param {Event} event @returns {HTMLElement | null} */
const plotOf = ({ target }) => (target instanceof Element ? target.closest(".plot") : null);

/** @param {HTMLElement | null} [plot] Without it, the values are hidden. */
function showValues(plot, index = Infinity) {
  cursor?.plot.nextElementSibling?.replaceChildren();
  cursor = undefined;
  const figure = plot?.parentElement;
  const output = figure?.querySelector("output");
  if (!plot || !figure || !output) return;
  const last = valuesOf(plot).length - 1;
  index = Math.min(Math.max(index, 0), last);
  cursor = { plot, index };

  const box = document.createElement("div");
  /** @param {string | null} label @param {HTMLElement} [series] */
  const addLine = (label, series) => {
    const line = box.appendChild(document.createElement("p"));
    line.append(`${label} `);
    if (series) line.appendChild(document.createElement("b")).append(valuesOf(series)[index] || "no data");
    return line;
  };
  const at = new Date((Number(plot.dataset.start) + index * Number(plot.dataset.step)) * 1000);
  addLine(at.toISOString().slice(0, 19).replace("T", " "));
  const bands = Array.from(figure.querySelectorAll("li")).reverse();
  for (const band of bands) addLine(band.textContent, band).className = band.className;
  if (bands.length > 1) addLine("total", plot);
  for (const { dataset } of plot.querySelectorAll("g")) {
    if (dataset.label && Math.abs((Number(dataset.x) / 100) * last - index) <= 1) addLine(dataset.label);
  }
  const x = plot.offsetLeft + (plot.offsetWidth * index) / last;
  box.classList.toggle("left", x > figure.offsetWidth / 2);
  Object.assign(output.style, { left: `${x}px`, top: `${plot.offsetTop}px`, height: `${plot.offsetHeight}px` });
  output.append(box);
}

/** @param {PointerEvent} event */
function followPointer(event) {
  const plot = plotOf(event);
  if (!plot) return showValues();
  const { left, width } = plot.getBoundingClientRect();
  showValues(plot, Math.round(((event.clientX - left) / width) * (valuesOf(plot).length - 1)));
}

document.addEventListener("pointermove", followPointer);
document.addEventListener("pointerdown", followPointer);
document.addEventListener("focusin", (event) => plotOf(event) === cursor?.plot || showValues(plotOf(event)));
document.addEventListener("keydown", (event) => {
  const move = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  if (move) showValues(plotOf(event), (cursor?.index ?? Infinity) + move);
  if (event.key === "Escape") showValues();
});
