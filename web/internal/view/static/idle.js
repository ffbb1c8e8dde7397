// The page is idle while its root element has no data-updating attribute: no event handler or poll
// is running, and the browser is not loading another page. Browser tests wait for that state.

let running = 0;
let leaving = false;

function publish() {
  document.documentElement.toggleAttribute("data-updating", running > 0 || leaving);
}

/**
 * Runs work that can change the page. The page is not idle until the work has finished.
 * @param {() => unknown} work
 */
export async function update(work) {
  running++;
  publish();
  try {
    await work();
  } finally {
    running--;
    publish();
  }
}

/** @param {boolean} value */
function setLeaving(value) {
  leaving = value;
  publish();
}

// Not every browser has the Navigation API, and TypeScript has no types for it.
const navigation = Reflect.get(window, "navigation");
navigation?.addEventListener("navigate", (/** @type {{destination: {sameDocument: boolean}, downloadRequest: string | null}} */ event) =>
  setLeaving(!event.destination.sameDocument && event.downloadRequest === null));
navigation?.addEventListener("navigateerror", () => setLeaving(false));
// A form starts its navigation in a later task.
addEventListener("submit", (event) => event.defaultPrevented || setLeaving(true));
addEventListener("pageshow", (event) => event.persisted && setLeaving(false));
