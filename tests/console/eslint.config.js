// The lint rules for the scripts of the console, its browser test and the manual's site.
const js = require("@eslint/js");

const MARKUP_SINKS = "/^(innerHTML|outerHTML)$/";

module.exports = [
  { ignores: ["**/uplot/"] },
  js.configs.recommended,
  {
    languageOptions: { sourceType: "commonjs" },
    rules: {
      // The type check finds undefined names, and knows the globals.
      "no-undef": "off",
      "no-unused-vars": ["error", { argsIgnorePattern: "^_" }],
      "eqeqeq": ["error", "smart"],
      "max-len": ["error", 100],
      "no-eval": "error",
      "no-var": "error",
      "prefer-const": "error",
      "no-restricted-syntax": [
        "error",
        {
          selector: `AssignmentExpression[left.property.name=${MARKUP_SINKS}]`,
          message: "Markup comes from the templates, which escape it.",
        },
      ],
    },
  },
];
