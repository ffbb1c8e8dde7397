// Makes the editor of variables quick to use. The server parses pasted files and plans the change.

import { all, isRedirecting, on, onContent, toast } from "./page.js";

/**
 * Returns the control of a row for a field of the server's VariableState.
 * @param {HTMLElement} row
 * @param {string} field
 */
function control(row, field) {
  return /** @type {HTMLInputElement} */ (row.querySelector(`[name^="${field}."]`));
}

/**
 * Returns the controls of a row that were edited, each with what restores it.
 * @param {HTMLElement} row
 */
function edits(row) {
  const was = JSON.parse(control(row, "was").value);
  return /** @type {HTMLInputElement[]} */ (all("[name]:not(button, [type=hidden])", row)).flatMap((input) => {
    const original = was[input.name.split(".")[0]];
    if (input.type === "checkbox") return input.checked === Boolean(original) ? [] : [{ input, undo: { checked: !input.checked } }];
    return input.value === (original ?? "") ? [] : [{ input, undo: /** @type {object} */ ({ value: original ?? "" }) }];
  });
}

/** @param {HTMLElement[]} rows */
function markEdits(rows) {
  for (const row of rows) row.classList.toggle("edited", edits(row).length > 0);
  const count = all(".edited").length;
  for (const status of all(".dock output")) status.textContent = count ? `${count} unsaved` : "";
}

/** @param {HTMLElement} row */
function undoEdits(row) {
  for (const { input, undo } of edits(row)) Object.assign(input, undo);
}

let filter = "";

/** @param {string} name */
const isFiltered = (name) => !name.toLowerCase().includes(filter.trim().toLowerCase());

/** Edited rows and the blank one always stay visible. */
function applyFilter() {
  for (const row of all(".variable:not(:last-child)")) {
    row.hidden = !row.matches(".edited") && isFiltered(control(row, "name").value);
  }
  for (const row of all(".shared li")) row.hidden = isFiltered(row.dataset.name ?? "");
}

onContent(() => {
  for (const input of all("#filter")) Object.assign(input, { value: filter });
  markEdits(all(".variable"));
  applyFilter();
});

on("input", "#filter", (input) => {
  filter = /** @type {HTMLInputElement} */ (input).value;
  applyFilter();
});

on("input", ".variable", (row, { target }) => {
  if (target instanceof HTMLTextAreaElement) control(row, "empty").checked = false;
  if (!row.nextElementSibling) {
    const blank = /** @type {HTMLElement} */ (row.cloneNode(true));
    for (const input of blank.querySelectorAll("[name]")) input.setAttribute("name", `${input.getAttribute("name")?.split(".")[0]}.${all(".variable").length}`);
    undoEdits(blank);
    row.after(blank);
  }
  markEdits([row]);
});

on("click", "[data-new]", () => control(all(".variable:last-child")[0], "name").focus());

on("click", "[data-undo]", (button) => {
  const row = /** @type {HTMLElement} */ (button.closest(".variable"));
  undoEdits(row);
  control(row, "value").focus();
  control(row, "value").dispatchEvent(new Event("input", { bubbles: true }));
});

// Enter and the arrow keys move between values, unless the value has several lines.
on("keydown", "#filter, .variable textarea", (current, event) => {
  const { value, selectionStart } = /** @type {HTMLTextAreaElement} */ (current);
  const step = { Enter: 1, ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step || event.shiftKey || event.ctrlKey || event.metaKey || event.isComposing) return;
  if (value.includes("\n") && (event.key === "Enter" || selectionStart !== (step > 0 ? value.length : 0))) return;
  event.preventDefault();
  const stops = all("#filter, .variable:not([hidden], :last-child) textarea, .variable:last-child > [type=text]");
  const next = stops[stops.indexOf(current) + step];
  next?.focus();
  if (next instanceof HTMLTextAreaElement && next.closest("[data-setting]:not(.edited)")) next.select();
});

on("paste", "#filter, .variable > [type=text]", (_, event) => {
  const text = event.clipboardData?.getData("text") ?? "";
  if (!/[={]/.test(text) || all(".readonly").length > 0) return;
  event.preventDefault();
  Object.assign(all("#field-file")[0], { value: text });
  all("details [value=review]")[0].click();
});

// A form has a limited number of fields, and the server knows the other rows.
document.addEventListener("formdata", ({ formData }) => {
  for (const row of all(".variable:not(.edited)").filter((row) => row.matches("[data-setting]") || !control(row, "value").value)) {
    for (const input of all("[name]:not(button)", row)) formData.delete(input.getAttribute("name") ?? "");
  }
});

addEventListener("beforeunload", (event) => all(".edited").length > 0 && !isRedirecting() && event.preventDefault());

/** Removes the revealed values that were not edited. */
export function hideUnedited() {
  for (const row of all(".variable:not(.edited, [data-setting])")) {
    const [was, area] = [control(row, "was"), control(row, "value")];
    if (area.value && area === document.activeElement) {
      area.blur(); // the next key would replace the value that the person meant to amend
      toast("The value is hidden again. Reveal it to continue.");
    }
    was.value = JSON.stringify({ ...JSON.parse(was.value), value: "" });
    Object.assign(area, { value: "", textContent: "" });
  }
}
