// ./tests/run.sh passes this file to ESLint in the repository's root, with NODE_PATH set to the installed modules.

import { createRequire } from "node:module";

const require = createRequire(import.meta.url);
const globals = require("globals");

export default [
  require("@eslint/js").configs.recommended,
  { rules: { eqeqeq: "error", "no-eval": "error", "no-implied-eval": "error", "no-var": "error", "prefer-const": "error" } },
  { files: ["control-plane/server/ui/**"], languageOptions: { globals: globals.browser } },
  // The tests pass functions to the browser.
  { files: ["tests/**"], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
