/** Maps the repository's Markdown, which is written for GitHub, to the site's paths, anchors and sidebar. */
import { posix } from "node:path";

interface SidebarItem {
  readonly text: string;
  readonly link?: string;
  readonly collapsed?: boolean;
  readonly items?: SidebarItem[];
}

/** Returns the site's path for a file or a link. A README is the index page of its directory. */
export function toSitePath(path: string): string {
  return path.replace(/(?<=^|\/)README\.md(?=#|$)/, "index.md");
}

/** Returns the anchor that GitHub generates for a heading's text. */
export function toAnchor(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{N}\s_-]/gu, "")
    .replaceAll(" ", "-");
}

/** Builds the sidebar from the headings and lists of `docs/README.md`. */
export function buildSidebar(contents: string): SidebarItem[] {
  const sections: SidebarItem[] = [];
  let items = sections;
  for (const line of contents.split("\n")) {
    const [, level, heading] = /^(#{2,3}) (.+)/.exec(line) ?? [];
    if (heading !== undefined) {
      const parent = level === "##" ? sections : (sections.at(-1)?.items ?? sections);
      items = [];
      parent.push({ text: heading, collapsed: sections.length > 0, items });
    }
    const [, text, target] = /^(?:-|\d+\.) \[(.+?)\]\((.+?)\)/.exec(line) ?? [];
    if (text !== undefined && target !== undefined)
      items.push({ text, link: posix.join("/docs", toSitePath(target)) });
  }
  return sections;
}
