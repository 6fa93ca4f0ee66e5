import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { files: ["cronstable_daemon/builtin/web/ui/**", "tests/browser/**"], languageOptions: { globals: globals.browser } },
  // This file reads a terminal's control characters.
  { files: ["**/ansi.js"], rules: { "no-control-regex": "off" } },
  { files: ["tests/page/**"], languageOptions: { globals: globals.node } },
];
