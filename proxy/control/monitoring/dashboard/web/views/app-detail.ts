/** One app: its traffic, machines, hostnames, certificates, rules and settings. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import type { AppMachines, AppRule, AppSetting } from "#proxy/table-builder/views/view-schemas.ts";
import type { AppDetail, AppHostname } from "../../api-schemas.ts";
import {
  badge,
  buttonLink,
  card,
  code,
  emptyState,
  muted,
  notice,
  timestamp,
  viewHeader,
  whenLoaded,
  withDetail,
  type Tone,
} from "../components/elements.ts";
import { machineTable } from "../components/machine-table.ts";
import { pager } from "../components/pager.ts";
import { table, type Column } from "../components/table.ts";
import { pathOf } from "../data/api-client.ts";
import { capitalize, formatCount, NO_VALUE } from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import { useResource } from "../data/resource.ts";
import { AppCharts } from "./app-traffic.ts";
import type { ViewProps } from "./view.ts";

export function AppView({ id, query, whoami }: ViewProps): ComponentChildren {
  const app = id ?? "";
  const detail = useResource<AppDetail>(pathOf(["apps", app, "detail"]));
  const isOperator = whoami.scope !== "app";
  const { name, node } = detail.data ?? {};
  const summary = [name !== app && name, node && `Owned by ${node}`, `Traffic on ${whoami.node}`];
  const header = viewHeader({
    title: app,
    parent: { title: "Apps", href: hrefOf(["apps"]) },
    summary: summary.filter(Boolean).join(" · "),
    actions: [
      buttonLink(hrefOf(["requests"], { app }), "Slow and failed requests"),
      buttonLink(hrefOf(["history"], { app }), "Changes"),
    ],
  });
  if (detail.error?.status === 404) {
    const link = h("a", { href: hrefOf(["apps"], { q: app }) }, "Search for it");
    const hint = ["This edge has no app with this ID. It may have been deleted. ", link];
    return [header, emptyState("search", "App not found", hint)];
  }
  return [
    header,
    whenLoaded(detail, (data) => [
      data.warnings.map((warning) => notice("warning", capitalize(warning))),
      h(AppCharts, { app }),
      h(Machines, { detail: data, after: query.get("after") }),
      hostnames(data, isOperator),
      h("div", { class: "columns" }, rules(data), settings(data)),
    ]),
  ];
}

function Machines(props: { detail: AppDetail; after: string | null }): ComponentChild {
  const { detail, after } = props;
  const page = useResource<AppMachines>(pathOf(["apps", detail.id, "machines"], { after }));
  return card(
    { title: "Machines", aside: page.data && formatCount(page.data.total, "machine") },
    whenLoaded(page, (data) => [
      machineTable(data, detail.needs_machines),
      pager({
        cursor: after,
        next: data.next,
        hrefOf: (cursor) => hrefOf(["apps", detail.id], { after: cursor }),
      }),
    ]),
  );
}

function hostnames(app: AppDetail, canExplain: boolean): ComponentChild {
  const nameOf = ({ hostname }: AppHostname): ComponentChild => {
    const href = hrefOf(["explain"], { url: `https://${hostname.replace("*", "www")}/` });
    return canExplain ? h("a", { href }, hostname) : hostname;
  };
  const columns: readonly Column<AppHostname>[] = [
    { title: "Hostname", cell: nameOf },
    { title: "Service", cell: ({ service }) => service ?? muted(app.default_service ?? "Default") },
    { title: "Certificate", cell: certificateOf },
    {
      title: "Expiry",
      cell: ({ certificate }) =>
        certificate === null || certificate.validity === "damaged"
          ? muted(NO_VALUE)
          : timestamp(certificate.not_after, "relative"),
    },
    {
      title: "ACME",
      kind: "wide",
      cell: ({ acme }) => (acme ? withDetail(capitalize(acme.state), acme.reason) : muted("Off")),
    },
  ];
  return card(
    { title: "Hostnames" },
    app.hostnames.length === 0
      ? emptyState("overview", "No hostnames", "Only rules of other apps can route to this app.")
      : table(columns, app.hostnames, ({ hostname }) => hostname),
    app.has_more_hostnames && h("footer", null, `Showing the first ${app.hostnames.length}.`),
  );
}

function certificateOf({ certificate }: AppHostname): ComponentChild {
  if (certificate === null) return muted("None stored");
  const { validity, issuer } = certificate;
  return withDetail(badge(VALIDITY_TONES[validity], capitalize(validity)), issuer);
}

function rules(app: AppDetail): ComponentChild {
  const rows = app.rules.map((rule, index) => ({ ...rule, name: rule.name ?? `routes.${index}` }));
  return card(
    { title: "Routing rules", aside: rows.length > 1 && "The first match applies" },
    rows.length === 0
      ? emptyState("explain", "No rules", "Every request goes to the app's machines.")
      : table(RULE_COLUMNS, rows, (_, index) => index),
  );
}

function settings(app: AppDetail): ComponentChild {
  return card(
    { title: "Settings" },
    app.settings.length === 0
      ? emptyState("good", "No settings", "The app uses the defaults.")
      : table(SETTING_COLUMNS, app.settings, ({ name }) => name),
  );
}

const VALIDITY_TONES = {
  valid: "good",
  expiring: "warning",
  expired: "critical",
  early: "critical",
  damaged: "critical",
} as const satisfies Record<string, Tone>;
const RULE_COLUMNS: readonly Column<AppRule>[] = [
  { title: "Rule", cell: ({ name }) => name },
  {
    title: "Match",
    kind: "wide",
    cell: ({ match }) => (match ? code(match) : muted("Everything")),
  },
  { title: "Action", kind: "wide", cell: ({ action }) => code(action) },
];
const SETTING_COLUMNS: readonly Column<AppSetting>[] = [
  {
    title: "Setting",
    cell: ({ name, from }) => withDetail(name, from !== "app" && `From ${from}`),
  },
  { title: "Value", kind: "wide", cell: ({ value }) => code(value) },
];
