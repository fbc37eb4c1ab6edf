/** Configures the manual's site. Pages keep their paths in the repository, so relative links work in both. */
import { cpSync, globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { findBrokenLinks } from "../built-links.ts";
import { buildSidebar, toAnchor, toSitePath } from "../manual.ts";
import { addRowAnchors, rowsToSections } from "../table-rows.ts";

const root = join(import.meta.dirname, "../..");
const read = (path) => readFileSync(join(root, path), "utf8");
const { description, version } = JSON.parse(read("package.json"));
/** The files other than pages to which the manual can link. */
const DOWNLOADS = ["LICENSE", "docs/examples/*", "docs/**/*.{yaml,svg,png}"];
/** The directories outside `docs` whose README is a page of the site. */
const WITH_README = ["bench", "tests"];

export default {
  title: "Patina",
  description,
  base: process.env.PATINA_SITE_BASE ?? "/",
  // The site has no icon, and this keeps browsers from requesting one.
  head: [["link", { rel: "icon", href: "data:," }]],
  srcDir: "..",
  srcExclude: globSync("*/", { cwd: root })
    .filter((name) => name !== "docs" && !name.endsWith(".md"))
    .map((name) => (WITH_README.includes(name) ? `${name}/*/**/*.md` : `${name}/**`)),
  cacheDir: "node_modules/.cache",
  rewrites: toSitePath,
  markdown: {
    anchor: { slugify: toAnchor },
    // These extensions would change text such as `{id}`, `:100:` and example URLs.
    attrs: false,
    emoji: false,
    linkify: false,
    config({ core, renderer }) {
      core.ruler.push("repository", adaptTokens);
      core.ruler.push("cell-labels", labelCells);
      const render = renderer.render.bind(renderer);
      renderer.render = (tokens, options, env) => {
        const html = render(tokens, options, env);
        return env?.relativePath?.startsWith("docs/reference/") ? addRowAnchors(html) : html;
      };
    },
  },
  themeConfig: {
    nav: [
      { text: "Manual", link: "/docs/" },
      { text: "Config", link: "/docs/reference/config" },
      { text: version, link: "/CHANGELOG" },
    ],
    sidebar: buildSidebar(read("docs/README.md")),
    outline: [2, 3],
    search: {
      provider: "local",
      options: {
        detailedView: true,
        _render: async (source, env, md) => rowsToSections(await md.renderAsync(source, env)),
        miniSearch: {
          options: {
            // A name such as `drain_timeout_ms` is indexed both as a whole and as words.
            tokenize: (text) => [
              ...(text.match(/[\p{L}\p{N}]+/gu) ?? []),
              ...(text.match(/\b\w+_\w+/g) ?? []),
            ],
          },
          searchOptions: {
            // A search for 502 must not find 505.
            fuzzy: (term) => (/\d/.test(term) || term.length < 5 ? false : 0.2),
            // Most readers are operators, so their pages come first.
            boostDocument: (id) => {
              if (/\/(?:internals|bench|tests)\/|CHANGELOG/.test(id)) return 0.3;
              return id.includes("troubleshooting") ? 1.6 : 1;
            },
            // The filler words of a question would match almost every page.
            processTerm: (term) =>
              /^(?:how|why|what|do|does|can|i|my|a|an|the|is|am|in|to|should|get|getting|mean)$/i.test(
                term,
              )
                ? null
                : term.toLowerCase(),
          },
        },
      },
    },
  },
  vite: {
    // The search index is one chunk, which a browser loads only for a search.
    build: { chunkSizeWarningLimit: 2_000 },
    plugins: [{ name: "skip-prebundling", enforce: "post", config: skipPrebundling }],
  },
  buildEnd({ outDir, site }) {
    for (const file of globSync(DOWNLOADS, { cwd: root }))
      cpSync(join(root, file), join(outDir, file), { recursive: true });
    const broken = findBrokenLinks(outDir, site.base);
    if (broken.length > 0) throw new Error(`the site has broken links:\n${broken.join("\n")}`);
  },
};

/** Vite would look for VitePress's dependencies in the repository's root, and warn about each one. */
function skipPrebundling({ optimizeDeps = {} }) {
  optimizeDeps.include = optimizeDeps.include?.filter((name) => !name.startsWith("vitepress >"));
}

/** Copies each column's heading to its cells, for the layout of tables on a phone. */
function labelCells({ tokens }) {
  let labels = [];
  let column = 0;
  for (const [at, token] of tokens.entries()) {
    if (token.type === "table_open") labels = [];
    if (token.type === "tr_open") column = 0;
    if (token.type === "th_open")
      labels.push(tokens[at + 1].children.map(({ content }) => content).join(""));
    const label = token.type === "td_open" ? labels[column++] : "";
    if (label) token.attrSet("data-label", label);
  }
}

function adaptTokens({ tokens }) {
  for (const token of tokens.flatMap(({ children }) => children ?? [])) {
    // Vue would otherwise evaluate placeholders such as `{{status}}`.
    if (token.type === "code_inline") token.attrSet("v-pre", "");
    const target = token.attrGet("href");
    if (target === null || /^(?:#|[a-z]+:)/.test(target)) continue;
    if (/\.md(?:#|$)/.test(target)) token.attrSet("href", toSitePath(target));
    else token.attrSet("download", "");
  }
}
