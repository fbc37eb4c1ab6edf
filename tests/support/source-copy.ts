/** Copies the working tree, for tests that run commands which write to the checkout. */
import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT } from "./source-tree.ts";

/**
 * Copies the working tree, including uncommitted changes, to a new directory that shares this
 * checkout's `node_modules`. With `isRepository`, the copy is committed to a new Git repository.
 */
export function copySource(target: string, { isRepository = false } = {}): string {
  const script = `
    git -C "$1" ls-files -z --cached --others --exclude-standard --deduplicate |
      (cd "$1" && xargs -0 sh -c 'for file; do [ ! -e "$file" ] || printf "%s\\0" "$file"; done' sh) |
      tar -C "$1" --null -T - -cf - | tar -C "$2" -xf -`;
  const commit = `git init -q && git add -A
    git -c user.name=test -c user.email=test@localhost commit -qm "As it is"`;
  mkdirSync(target);
  execFileSync("sh", ["-ec", script, "sh", ROOT, target]);
  if (isRepository) execFileSync("sh", ["-ec", commit], { cwd: target });
  symlinkSync(join(ROOT, "node_modules"), join(target, "node_modules"));
  return target;
}

/** Removes the section "Unreleased" from a copy's changelog, because `npm run release` rejects it. */
export function removeUnreleasedSection(source: string): void {
  const file = join(source, "CHANGELOG.md");
  writeFileSync(file, readFileSync(file, "utf8").replace(/^## Unreleased\n.*?(?=^## )/ms, ""));
}
