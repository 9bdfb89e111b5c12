// Filters templates by state, by label, and by a part of their kind or name.

import { REPORTS } from "../api.js";
import { search, select } from "../widgets.js";
import { TEMPLATE_STATES, urgency } from "./state.js";

const [ANY, ATTENTION] = ["Any", "Needs attention"];

/** @typedef {{kind: string, namespace?: string, name: string, state: string}} Candidate */

/** @param {import("../page.js").Page} page @param {string} namespace The empty string stands for all. */
export function templateFilter(page, namespace) {
  let [words, labels, chosen] = [/** @type {string[]} */ ([]), "", ANY];
  let timer = 0;

  /** @param {string} text */
  function onSearch(text) {
    const all = text.split(/[\s,]+/).filter(Boolean);
    words = all.filter((word) => !word.includes("=")).map((word) => word.toLowerCase());
    // The server knows the labels, and is asked once the typing has paused.
    clearTimeout(timer);
    timer = setTimeout(() => {
      labels = all.filter((word) => word.includes("=")).join(",");
      page.update(true);
    }, 400);
    page.update(true);
  }

  /** @param {string} text */
  function onState(text) {
    chosen = text;
    page.update(true);
  }

  return {
    controls: () => [select("State", [ANY, ATTENTION, ...TEMPLATE_STATES.map(({ text }) => text)], chosen, onState), search("Search workloads", "Name, kind or label=value", onSearch)],
    isActive: () => words.length > 0 || labels !== "" || chosen !== ANY,
    /** @returns {(template: Candidate) => boolean} */
    predicate() {
      /** @type {{value?: string[]}} */
      const { value = [] } = labels ? page.ask(`${REPORTS}/labelled`, { query: { namespace, labels, minute: String(Math.floor(Date.now() / 60000)) } }) : {};
      const [labelled, wanted] = [new Set(value), TEMPLATE_STATES.find(({ text }) => text === chosen)?.state];
      return ({ kind, namespace = "", name, state }) =>
        (chosen === ANY || state === wanted || (chosen === ATTENTION && urgency(state) <= urgency("ClusterNotReady"))) &&
        (!labels || labelled.has(`${kind}/${namespace}/${name}`)) &&
        words.every((word) => `${kind} ${namespace}/${name}`.toLowerCase().includes(word));
    },
  };
}
