/** The edge's quarantined changes. An admin can release one after a confirmation. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { QuarantineEntry, QuarantineList, Whoami } from "../../api-schemas.ts";
import {
  appLink,
  card,
  emptyState,
  notice,
  timestamp,
  whenLoaded,
  withDetail,
} from "../components/elements.ts";
import { table, type Column } from "../components/table.ts";
import { ApiError, callApi, pathOf } from "../data/api-client.ts";
import { hrefOf } from "../data/location.ts";
import { useResource } from "../data/resource.ts";

export function Quarantine({ whoami }: { readonly whoami: Whoami }): ComponentChildren {
  const list = useResource<QuarantineList>("quarantine");
  const [chosen, setChosen] = useState<QuarantineEntry | null>(null);
  const [outcome, setOutcome] = useState<ComponentChild>(null);
  const release = async ({ id }: QuarantineEntry): Promise<void> => {
    try {
      await callApi(pathOf(["quarantine", id, "release"]), { method: "POST" });
      setOutcome(notice("good", `Released ${id} on ${whoami.node}.`));
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      setOutcome(notice("critical", `Could not release ${id}: ${error.message}`));
    }
    list.reload();
  };
  const onClose = (isConfirmed: boolean): void => {
    if (isConfirmed && chosen !== null) void release(chosen);
    setChosen(null);
  };
  const releaseButton = (entry: QuarantineEntry): ComponentChild =>
    h(
      "button",
      { class: "button", "aria-label": `Release ${entry.id}`, onClick: () => setChosen(entry) },
      "Release",
    );
  const isAdmin = whoami.scope === "admin";
  const columns: readonly Column<QuarantineEntry>[] = isAdmin
    ? [...COLUMNS, { title: "Action", kind: "number", cell: releaseButton }]
    : COLUMNS;
  return [
    outcome,
    card(
      { title: "Quarantine", aside: !isAdmin && "Releasing needs an admin token" },
      whenLoaded(list, ({ entries }) =>
        entries.length === 0
          ? emptyState("good", "Nothing is in quarantine", "This edge applies every change.")
          : table(columns, entries, ({ id }) => id),
      ),
    ),
    chosen && h(Confirmation, { entry: chosen, node: whoami.node, onClose }),
  ];
}

function Confirmation(props: {
  readonly entry: QuarantineEntry;
  readonly node: string;
  readonly onClose: (isConfirmed: boolean) => void;
}): ComponentChild {
  const { entry, node, onClose } = props;
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const button = (text: string, style: string) =>
    h("button", { class: `button ${style}`, onClick: () => dialog.current?.close(text) }, text);
  return h(
    "dialog",
    {
      ref: dialog,
      "aria-labelledby": "confirmation",
      onClose: () => onClose(dialog.current?.returnValue === "Release"),
    },
    h("h2", { id: "confirmation" }, `Release ${entry.id}?`),
    h(
      "p",
      null,
      `The edge ${node} will apply `,
      h("b", null, entry.what),
      " now. If that causes another stall, it returns to quarantine. Other edges are not affected.",
    ),
    h("div", { class: "actions" }, button("Cancel", "plain"), button("Release", "primary")),
  );
}

const KINDS: Readonly<Record<QuarantineEntry["kind"], string>> = {
  change: "one row",
  origin: "all changes from one host",
  changeset: "one transaction",
};
const COLUMNS: readonly Column<QuarantineEntry>[] = [
  {
    title: "Change",
    cell: ({ id, kind, what }) => withDetail(h("b", null, what), `${id}, ${KINDS[kind]}`),
  },
  { title: "App", cell: ({ app }) => appLink(app) },
  { title: "Written by", cell: ({ writer }) => writer },
  { title: "Since", kind: "fit", cell: ({ since }) => timestamp(since) },
  {
    title: "Expires",
    kind: "fit",
    cell: ({ expires_at: ms }) => (ms === null ? "Never (dropped)" : timestamp(ms, "relative")),
  },
  {
    title: "Cause",
    kind: "fit",
    cell: ({ stall }) => stall && h("a", { href: hrefOf(["stalls"], { report: stall }) }, "Report"),
  },
];
