// `.ci/scripts` copies this file and the scripts to where the linters are installed.
import js from "@eslint/js";

const commonJs = { sourceType: "commonjs", globals: { __dirname: "readonly" } };

export default [js.configs.recommended, { files: ["**/*.js"], languageOptions: commonJs }];
