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
import { table, type Column } from "../components/table.ts";
import { pathOf } from "../data/api-client.ts";
import { formatCount } from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import { useResource } from "../data/resource.ts";
import type { ViewProps } from "./view.ts";

export function Apps({ query }: ViewProps): ComponentChildren {
  const text = query.get("q") ?? "";
  const quick = String(!query.has("all"));
  const search = useResource<AppSearch>(pathOf(["search"], { q: text, quick }), {
    everyMs: SEARCH_EVERY_MS,
    keepsPrevious: true,
  });
  return [
    viewHeader({ title: "Apps", summary: "Find an app by its ID, name or hostname." }),
    h(SearchBox, { text }),
    card(
      { title: text === "" ? "All apps" : "Matching apps" },
      whenLoaded(search, ({ apps, has_more: hasMore, is_partial: isPartial }) => [
        apps.length > 0 ? table(COLUMNS, apps, ({ id }) => id) : noApps(text),
        hasMore &&
          h("footer", null, `Showing the first ${apps.length}. Search to find the others.`),
        isPartial === true &&
          h(
            "footer",
            null,
            `These IDs or hostnames start with “${text}”. `,
            h(
              "a",
              { href: hrefOf(["apps"], { q: text, all: "true" }) },
              "Find all apps that contain it",
            ),
          ),
      ]),
    ),
  ];
}

function SearchBox({ text }: { readonly text: string }): ComponentChild {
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
      submitted.current = input.current?.value.trim() ?? "";
      location.replace(hrefOf(["apps"], { q: submitted.current }));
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

function noApps(text: string): ComponentChild {
  return text === ""
    ? emptyState("apps", "No apps yet", ["Run ", code("patina publish"), " on a worker host."])
    : emptyState("search", "No matching apps", `No ID, name or hostname contains “${text}”.`);
}

function machinesOf({ machines, started, serving }: AppMatch): ComponentChild {
  if (machines === 0) return muted("None in this cluster");
  const of = (count: number) =>
    `${count.toLocaleString("en")} of ${formatCount(machines, "machine")}`;
  // An app whose machines have all been stopped is idle, not broken.
  if (serving === null || started === 0) return badge("neutral", `${of(started)} started`);
  const tone = serving === 0 ? "critical" : serving < started ? "warning" : "good";
  return badge(tone, `${of(serving)} can serve`);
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
  { title: "Machines", kind: "wide", cell: machinesOf },
];
