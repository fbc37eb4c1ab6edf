/** Checks the links of the built site. VitePress does not check anchors, downloads or the navigation. */
import { existsSync, globSync, readFileSync } from "node:fs";
import { join } from "node:path";

/** Returns each broken link as `PAGE: TARGET`. `base` is the URL path of `directory`, and ends in a slash. */
export function findBrokenLinks(directory: string, base: string): string[] {
  const pages = new Map<string, string>(
    globSync("**/*.html", { cwd: directory }).map((page) => [
      page,
      readFileSync(join(directory, page), "utf8"),
    ]),
  );
  const isBroken = ({ origin, pathname, hash }: URL): boolean => {
    if (origin !== ORIGIN) return false;
    if (!pathname.startsWith(base)) return true;
    const file = decodeURIComponent(pathname.replace(/\/$/, "/index.html").slice(base.length));
    const html = pages.get(file);
    if (html === undefined) return !existsSync(join(directory, file));
    return hash !== "" && !html.includes(` id="${decodeURIComponent(hash.slice(1))}"`);
  };
  return [...pages].flatMap(([page, html]) =>
    [...html.matchAll(/<(?:a|img)\b[^>]*? (?:href|src)="([^"]+)"/g)]
      .map(([, target = ""]) => target)
      .filter((target) => isBroken(new URL(target, ORIGIN + base + page)))
      .map((target) => `${page}: ${target}`),
  );
}

/** A placeholder against which relative links are resolved. */
const ORIGIN = "https://site.invalid";
