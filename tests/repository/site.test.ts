import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { findBrokenLinks } from "../../docs-website/built-links.ts";
import { buildSidebar } from "../../docs-website/manual.ts";
import { addRowAnchors, rowsToSections } from "../../docs-website/table-rows.ts";

test("the sidebar nests the lists of the manual's index under their headings", () => {
  const contents = "## A\n1. [B](b.md#c)\n## D\nSee [E](e.md).\n### F\n- [G](../README.md)";
  expect(buildSidebar(contents)).toMatchObject([
    { text: "A", items: [{ text: "B", link: "/docs/b.md#c" }] },
    { text: "D", items: [{ text: "F", items: [{ text: "G", link: "/index.md" }] }] },
  ]);
});

test("the site's link check reports missing pages, anchors and files, and paths outside its base", () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-site-"));
  const valid = ["./", "/base/#top", "#top", "LICENSE", "https://example.com/x"];
  const broken = ["other.html", "./#bottom", "edge.toml", "/else/"];
  const links = [...valid, ...broken].map((target) => `<a class="x" href="${target}">`);
  writeFileSync(join(directory.path, "index.html"), `<h1 id="top">${links.join("")}`);
  writeFileSync(join(directory.path, "LICENSE"), "");
  expect(findBrokenLinks(directory.path, "/base/")).toEqual(
    broken.map((target) => `index.html: ${target}`),
  );
});

test("a named table row gets one anchor, and is indexed apart from its section's text", () => {
  const row = "<tr><td><code>api.addr</code></td><td>Address</td></tr>";
  expect(rowsToSections(addRowAnchors(`<h2 id="api">API</h2>${row}${row}<p>Note</p>`))).toBe(
    `<h2 id="api">API</h2>${row}<p>Note</p>\n<h3>api.addr<a href="#row-api-addr"></a></h3>\n</td><td>Address</td>`,
  );
});
