// Keeps realservers selected while the filter or the limits of the page hide their rows.

/** @type {Set<string>} */
const selected = new Set();

const checkboxes = () => Array.from(document.querySelectorAll("input")).filter((input) => input.form?.id === "selection");

function showSelection() {
  for (const box of checkboxes()) box.checked = selected.has(box.value);
  const output = document.querySelector("#selection output");
  const count = selected.size ? String(selected.size) : "";
  if (output && output.textContent !== count) output.textContent = count;
}

function readSelection() {
  for (const { checked, value } of checkboxes()) {
    if (checked) selected.add(value);
    else selected.delete(value);
  }
  showSelection();
}

document.addEventListener("change", readSelection);
addEventListener("pageshow", readSelection);
document.addEventListener("refreshed", showSelection);

document.addEventListener("reset", (event) => {
  event.preventDefault();
  selected.clear();
  showSelection();
});

document.addEventListener("formdata", ({ target, formData }) => {
  if (target !== document.getElementById("selection")) return;
  formData.delete("name");
  for (const name of selected) formData.append("name", name);
});
