/** Gives each row of the reference's long tables an anchor and a separate entry in the search index. */

/** Adds an `id` to each table row that starts with a name in code, such as a config key or an error code. */
export function addRowAnchors(html: string): string {
  const used = new Set<string>();
  return html.replace(/<tr>(?=\s*<td[^>]*><code[^>]*>([^<]+))/g, (tag, name: string) => {
    const id = `row-${name.toLowerCase().replace(/\W+/g, "-")}`;
    if (used.has(id)) return tag;
    used.add(id);
    return `<tr id="${id}">`;
  });
}

/** Turns the rows that have anchors into subsections, because VitePress indexes the text below each heading. */
export function rowsToSections(html: string): string {
  const sections = html.split(/(?=<h[1-5] )/).map((section) => {
    const tag = `h${Number(/^<h(\d)/.exec(section)?.[1] ?? 1) + 1}`;
    const rows = [...section.matchAll(ROW)].map(
      ([, id, name, cells]) => `<${tag}>${name}<a href="#${id}"></a></${tag}>\n${cells}`,
    );
    return [section.replace(ROW, ""), ...rows].join("\n");
  });
  return sections.join("");
}

const ROW = /<tr id="([^"]+)">\s*<td[^>]*><code[^>]*>([^<]+)<\/code>(.*?)<\/tr>/gs;
