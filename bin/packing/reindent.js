// @ts-check
/**
 * Reformats the JavaScript in the directory that the argument names, to indent it with tabs. The
 * compiler uses four spaces for each level, which adds 650 kB to the package. The formatter needs a
 * recent Node, so the build runs this script on the pinned one.
 */
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { format } from "oxfmt";

const cwd = process.argv[2];
if (cwd === undefined) throw new Error("usage: reindent.js DIRECTORY");
for (const file of globSync("**/*.js", { cwd })) {
  const path = join(cwd, file);
  const { code, errors } = await format(path, readFileSync(path, "utf8"), {
    useTabs: true,
    printWidth: 320,
    // Optional punctuation and spaces add another 120 kB.
    semi: false,
    bracketSpacing: false,
    arrowParens: "avoid",
    trailingComma: "none",
    // The contents of template literals must not change.
    embeddedLanguageFormatting: "off",
  });
  if (errors.length > 0) throw new Error(`${path}: ${errors[0]?.message}`);
  writeFileSync(path, code);
}
