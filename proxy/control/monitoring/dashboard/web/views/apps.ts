/** The searchable list of apps. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { AppMatch, AppSearch } from "../../api-schemas.ts";
import {
  appLink,
  badge,
  card,
  code,
  emptyState,
  muted,
  viewHeader,
  whenLoaded,
  withDetail,
} from "../components/elements.ts";
import { icon } from "../components/icons.ts";
import { pager } from "../components/pager.ts";
import { table, type Column } from "../components/table.ts";
import { pathOf } from "../data/api-client.ts";
import { formatCount } from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import { useResource } from "../data/resource.ts";
import { publicSearchOf } from "../data/typed-secrets.ts";
import type { ViewProps } from "./view.ts";

/** The parameters of the view's links, apart from the cursor. */
type Filter = Readonly<Record<"q" | "unhealthy" | "all", string | null>>;

export function Apps({ query }: ViewProps): ComponentChildren {
  const filter: Filter = {
    q: query.get("q"),
    unhealthy: query.has("unhealthy") ? "true" : null,
    all: query.get("all"),
  };
  const cursor = query.get("after");
  // A search first shows its best matches, which have no order by which to page.
  const isRanked = Boolean(filter.q) && (filter.unhealthy ?? filter.all ?? cursor) === null;
  const parameters = { q: filter.q, unhealthy: filter.unhealthy, quick: String(isRanked) };
  const after = isRanked ? "" : `&after=${encodeURIComponent(cursor ?? "")}`;
  const search = useResource<AppSearch>(pathOf(["search"], parameters) + after, {
    everyMs: SEARCH_EVERY_MS,
    keepsPrevious: true,
  });
  const title = filter.unhealthy ? "Unhealthy apps" : filter.q ? "Matching apps" : "All apps";
  return [
    viewHeader({
      title: "Apps",
      summary: "Find an app by its ID, name, hostname or URL.",
      // It precedes the search, so that the Tab key leads from there to the first result.
      actions: unhealthySwitch(filter),
    }),
    h(SearchBox, { text: filter.q ?? "", unhealthy: filter.unhealthy }),
    card(
      { title },
      whenLoaded(search, (page) => [
        page.apps.length > 0
          ? table(COLUMNS, page.apps, ({ id }) => id)
          : noApps(filter, cursor !== null || page.has_more),
        isRanked
          ? moreMatches(page, filter)
          : pager({
              cursor,
              next: page.next,
              hrefOf: (one) => hrefOf(["apps"], { ...filter, after: one }),
            }),
      ]),
    ),
  ];
}

function unhealthySwitch({ q, unhealthy }: Filter): ComponentChild {
  const onChange = (): void =>
    location.assign(hrefOf(["apps"], { q, unhealthy: unhealthy === null ? "true" : null }));
  return h(
    "label",
    { class: "check" },
    h("input", { type: "checkbox", checked: unhealthy !== null, onChange }),
    "Only unhealthy apps",
  );
}

function moreMatches({ apps, has_more, is_partial }: AppSearch, { q }: Filter): ComponentChild {
  const link = (text: string) => h("a", { href: hrefOf(["apps"], { q, all: "true" }) }, text);
  if (is_partial === true) {
    const text = "Only the start of each ID and hostname was compared.";
    return h("footer", null, text, link(`Find all apps that contain “${q}”`));
  }
  return has_more && h("footer", null, `Showing ${apps.length} matches.`, link("List all matches"));
}

function SearchBox(props: {
  readonly text: string;
  readonly unhealthy: string | null;
}): ComponentChild {
  const { text, unhealthy } = props;
  const input = useRef<HTMLInputElement>(null);
  const timer = useRef(0);
  const submitted = useRef<string | null>(null);
  useEffect(() => {
    // Follow links and the back button, but do not overwrite what the user is typing.
    if (input.current !== null && text !== submitted.current) input.current.value = text;
    submitted.current = null;
  }, [text]);
  useEffect(() => {
    if (matchMedia("(pointer: fine)").matches) input.current?.focus();
    return () => clearTimeout(timer.current);
  }, []);
  const onInput = (): void => {
    clearTimeout(timer.current);
    const { hash } = location;
    timer.current = setTimeout(() => {
      // The user has followed a link in the meantime.
      if (location.hash !== hash) return;
      submitted.current = publicSearchOf(input.current?.value.trim() ?? "");
      location.replace(hrefOf(["apps"], { q: submitted.current, unhealthy }));
    }, TYPING_PAUSE_MS);
  };
  return h(
    "div",
    { class: "search", role: "search" },
    icon("search"),
    h("input", {
      ref: input,
      type: "search",
      "aria-label": "Search apps",
      placeholder: "Search apps",
      autocapitalize: "none",
      spellcheck: false,
      onInput,
    }),
  );
}

function noApps({ q, unhealthy }: Filter, hasOtherPages: boolean): ComponentChild {
  if (hasOtherPages) return emptyState("search", "No apps on this page", "Try another page.");
  if (unhealthy !== null) {
    const hint = `This edge finds no problem with any ${q ? "matching " : ""}app.`;
    return emptyState("good", "No unhealthy apps", hint);
  }
  if (q) return emptyState("search", "No matching apps", `No ID, name or hostname matches “${q}”.`);
  return emptyState("apps", "No apps yet", [
    "Add a site to the ",
    code("sites/"),
    " directory next to a host's config file, or run ",
    code("patina publish"),
    ".",
  ]);
}

function machinesOf({ machines, started, serving, problem }: AppMatch): ComponentChild {
  if (problem === "no-machines") return badge("critical", "No machines");
  if (machines === 0) return muted("None in this cluster");
  const of = (count: number) =>
    `${count.toLocaleString("en")} of ${formatCount(machines, "machine")}`;
  const tone = problem === "machines" ? (serving === 0 ? "critical" : "warning") : null;
  // An app whose machines have all been stopped is idle, not broken.
  if (serving === null || started === 0) return badge(tone ?? "neutral", `${of(started)} started`);
  return badge(tone ?? "good", `${of(serving)} can serve`);
}

const TYPING_PAUSE_MS = 150;
/** A search can scan every app, so it is repeated less often than other requests. */
const SEARCH_EVERY_MS = 10_000;
const COLUMNS: readonly Column<AppMatch>[] = [
  { title: "App", cell: ({ id, name }) => withDetail(appLink(id), name !== id && name) },
  {
    title: "Hostnames",
    kind: "wide",
    cell: ({ hostnames }) => hostnames.join(", ") || muted("None"),
  },
  {
    title: "Machines",
    kind: "wide",
    cell: (app) => [
      machinesOf(app),
      app.problem === "errors" && [" ", badge("critical", "Requests fail")],
    ],
  },
];
