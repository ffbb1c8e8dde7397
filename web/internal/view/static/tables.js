// Sorts the tables that have only one page. The server sorts searches.

import { all, on, onContent } from "./page.js";

const collator = new Intl.Collator("en", { numeric: true });

onContent(() => {
  for (const header of all("[data-whole]:has(tr + tr):not(:has(th a)) th:not(:has(*))")) {
    header.replaceChildren(Object.assign(document.createElement("button"), { textContent: header.textContent }));
  }
});

on("click", "th:has(button)", (header) => {
  const table = header.closest("table");
  if (!table) return;
  const headers = all("th", table);
  const direction = header.ariaSort === "ascending" ? -1 : 1;
  for (const other of headers) other.ariaSort = null;
  header.ariaSort = direction > 0 ? "ascending" : "descending";

  /** @param {HTMLElement} row */
  const key = (row) => {
    const cell = row.children[headers.indexOf(header)];
    return all(".time[title]", cell)[0]?.title ?? cell.textContent ?? "";
  };
  table.tBodies[0].append(...all("tbody tr", table).sort((a, b) => direction * collator.compare(key(a), key(b))));
});
