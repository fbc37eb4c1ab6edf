/** The log of routing changes, with the host that wrote each one. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import type { History, HistoryEntry } from "#proxy/table-builder/views/view-schemas.ts";
import {
  appLink,
  badge,
  buttonLink,
  card,
  emptyState,
  muted,
  timestamp,
  viewHeader,
  whenLoaded,
  withDetail,
  type Tone,
} from "../components/elements.ts";
import { field, linkForm, submitButton } from "../components/form.ts";
import { missingEdgesNotice } from "../components/missing-edges.ts";
import { pager } from "../components/pager.ts";
import { table, type Column } from "../components/table.ts";
import { pathOf } from "../data/api-client.ts";
import { capitalize } from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import { useResource } from "../data/resource.ts";
import { publicSearchOf } from "../data/typed-secrets.ts";
import type { ViewProps } from "./view.ts";

export function HistoryView({ query, whoami }: ViewProps): ComponentChildren {
  const filter = { app: query.get("app") ?? whoami.app, before: query.get("before") };
  const cursor = query.get("cursor");
  const history = useResource<History>(pathOf(["history"], { ...filter, cursor }));
  const isFiltered = filter.app !== whoami.app || filter.before !== null;
  const hint = isFiltered
    ? "No recorded change matches the filter."
    : "They appear here as the edge applies them.";
  const { timeZone } = new Intl.DateTimeFormat().resolvedOptions();
  const missing = history.data?.missing_edges;
  const place = missing ? "any edge" : whoami.node;
  return [
    viewHeader({ title: "History", summary: `Routing changes that ${place} has applied.` }),
    missingEdgesNotice(missing),
    linkForm(
      (valueOf) => {
        // The link has the time in UTC, so that it means the same to a colleague in another zone.
        const before = valueOf("before") && new Date(valueOf("before")).toISOString();
        return hrefOf(["history"], { app: publicSearchOf(valueOf("app")), before });
      },
      field({ label: "App", name: "app", value: filter.app, placeholder: "ID or hostname" }),
      field({
        label: `Before (${timeZone})`,
        name: "before",
        type: "datetime-local",
        value: localInputValue(filter.before),
      }),
      submitButton("Filter"),
      isFiltered && buttonLink(hrefOf(["history"]), "Clear"),
    ),
    card(
      { title: "Newest first" },
      whenLoaded(history, ({ changes, next }) => [
        changes.length === 0
          ? emptyState("history", "No changes", hint)
          : table(COLUMNS, changes, ({ id, node }) => `${id} ${node}`),
        pager({
          cursor,
          next,
          hrefOf: (one) => hrefOf(["history"], { ...filter, cursor: one }),
          labels: ["Newest", "Older"],
        }),
      ]),
    ),
  ];
}

/** Converts a time to the format of a `datetime-local` input, which has no time zone. */
function localInputValue(text: string | null): string {
  const time = new Date(text ?? "");
  if (Number.isNaN(time.getTime())) return "";
  return new Date(time.getTime() - time.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

function fieldChanges({ fields, has_more_fields: hasMore }: HistoryEntry): ComponentChild {
  return h(
    "ul",
    { class: "changes" },
    fields.map(({ name, path, old, new: value }) =>
      h(
        "li",
        null,
        muted(path === undefined ? `${name} ` : `${name}.${path} `),
        change(old, value),
      ),
    ),
    hasMore === true && h("li", null, muted("and more")),
  );
}

function change(old: string | null, value: string | null): ComponentChildren {
  if (old === value) return [h("ins", null, value), muted(" (a hidden part changed)")];
  return [
    old !== null && h("del", null, old || '""'),
    old !== null && value !== null && muted(" → "),
    value !== null && h("ins", null, value || '""'),
  ];
}

const ACTION_TONES: Readonly<Record<HistoryEntry["action"], Tone>> = {
  added: "good",
  changed: "info",
  removed: "critical",
};
const COLUMNS: readonly Column<HistoryEntry>[] = [
  { title: "Time", kind: "fit", cell: ({ time }) => timestamp(time) },
  {
    title: "Change",
    kind: "fit",
    cell: ({ action }) => badge(ACTION_TONES[action], capitalize(action)),
  },
  {
    title: "Object",
    kind: "wide",
    cell: ({ kind, object }) => withDetail(h("b", null, object), capitalize(kind)),
  },
  { title: "App", cell: ({ app }) => appLink(app) },
  {
    title: "Written by",
    cell: ({ writer, token }) => (token ? `${writer}, token ${token}` : writer),
  },
  {
    title: "Fields",
    kind: "wide",
    cell: (entry) => entry.fields.length > 0 && fieldChanges(entry),
  },
];
