// The rules for new JavaScript files, including tests (scripts/check). This file uses require(), which finds the
// packages of scripts/setup through NODE_PATH.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  {
    languageOptions: { ecmaVersion: 2022 },
    rules: {
      eqeqeq: ["error", "always", { null: "ignore" }],
      "no-var": "error",
      "prefer-const": "error",
      // The rules of docs/internals/style.md.
      "max-len": ["error", 120],
      "max-lines-per-function": ["error", { max: 60, skipBlankLines: true, skipComments: true }],
      "no-nested-ternary": "error",
      "no-return-assign": "error",
      "no-unused-expressions": "error",
    },
  },
  { files: ["client/**"], languageOptions: { globals: globals["shared-node-browser"] } },
  { files: ["gateway/**", "view/**", "tests/**"], languageOptions: { globals: globals.browser } },
  { files: ["examples/**", "tests/**"], languageOptions: { globals: globals.nodeBuiltin } },
];
