// The controls of a search. The server carries it out, and the address keeps it.

import { h, valueOf } from "../dom.js";
import { muted } from "../widgets.js";
import { stateText } from "./state.js";

/** How long the typing has to pause before the server is asked. */
const TYPING_MILLISECONDS = 250;

/** @param {import("../page.js").Page} page @param {string} what @param {string[]} states */
export function searchControls(page, what, states) {
  let timer = 0;

  /** @param {Event} event */
  function oninput(event) {
    const text = valueOf(event).trim();
    clearTimeout(timer);
    timer = setTimeout(() => page.signal.aborted || page.setParameter("search", text), TYPING_MILLISECONDS);
  }

  // A later value would replace what the user has typed since.
  const initial = page.parameter("search");
  const options = [["", "Any"], ["NeedsAttention", "Needs attention"], ...states.map((state) => [state, stateText(state)])];
  return {
    view: () => [
      h(
        "label.field",
        "State",
        h("select", { onchange: (event) => page.setParameter("state", valueOf(event)) }, options.map(([value, text]) => h("option", { value, selected: value === page.parameter("state") }, text))),
      ),
      h("input.search", { type: "search", "aria-label": `Search ${what}`, placeholder: "Name, or a selector: tier=web", value: initial, oninput }),
    ],
    query: () => ({ search: page.parameter("search"), state: page.parameter("state") }),
    isActive: () => Boolean(page.parameter("search") || page.parameter("state")),
  };
}

/** Says that a list of workloads is empty, as far as that is known. @param {boolean} isSearch @param {Coverage} coverage */
export function noWorkloads(isSearch, coverage) {
  if (coverage !== "Complete") return muted(isSearch ? "You may read only some workloads, and none of those matches." : "You may read only some workloads, and none of those is here.");
  return muted(isSearch ? "No workload matches the search." : "No policy has placed anything here yet.");
}
