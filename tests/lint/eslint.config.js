// The rules for all JavaScript that .ci/lint-scripts checks. Paths start at the root of the repository.

import js from "@eslint/js";
import globals from "globals";

export default [
  { ignores: ["**/.venv"] },
  js.configs.recommended,
  { ignores: ["crates/**"], languageOptions: { globals: globals.node } },
  // The console's tests also have functions that run in the browser.
  { files: ["crates/**/*.js", "tests/console/*.js"], languageOptions: { globals: globals.browser } },
  { files: ["clients/javascript/test/projects/*.test.*"], languageOptions: { globals: globals.jest } },
  { files: ["clients/javascript/test/projects/*.test.js"], languageOptions: { sourceType: "commonjs" } },
];
