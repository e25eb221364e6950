import js from "@eslint/js";
import globals from "globals";

// Paths start at the root of the repository. Tests also have functions that run in the browser.
export default [
  js.configs.recommended,
  { languageOptions: { globals: globals.browser } },
  { files: ["tests/console/*.js"], languageOptions: { globals: globals.node } },
];
