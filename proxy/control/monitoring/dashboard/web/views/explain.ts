/** Shows the routing decision for a request, step by step, without sending it. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import type { RouteExplanation } from "../../api-schemas.ts";
import {
  appLink,
  badge,
  card,
  code,
  emptyState,
  muted,
  notice,
  viewHeader,
  whenLoaded,
} from "../components/elements.ts";
import { field, linkForm, submitButton } from "../components/form.ts";
import { machineTable } from "../components/machine-table.ts";
import { problemList } from "../components/problem-list.ts";
import { pathOf } from "../data/api-client.ts";
import { capitalize, formatPercent } from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import { useResource } from "../data/resource.ts";
import type { ViewProps } from "./view.ts";

export function Explain({ query, whoami }: ViewProps): ComponentChildren {
  const url = query.get("url");
  const method = query.get("method");
  const client = query.get("client");
  const header = query.getAll("header");
  const path = url ? pathOf(["explain"], { url, method, client, header }) : null;
  const explanation = useResource<RouteExplanation>(path);
  const methods = new Set([...METHODS, method ?? "GET"]);
  const form = linkForm(
    (valueOf) =>
      hrefOf(["explain"], {
        url: valueOf("url"),
        method: valueOf("method"),
        client: valueOf("client"),
        header: valueOf("headers").split(/\s*\n\s*/),
      }),
    field({
      label: "Method",
      name: "method",
      value: method,
      choices: Object.fromEntries([...methods].map((one) => [one, one])),
    }),
    field({ ...URL_FIELD, value: url }),
    submitButton("Explain", "primary"),
    h(
      "details",
      { open: header.length > 0 || client !== null },
      h("summary", null, "Headers and client address"),
      h(
        "div",
        { class: "fields top" },
        field({ ...HEADERS_FIELD, value: header.join("\n") }),
        field({ label: "Client address", name: "client", value: client, placeholder: "192.0.2.1" }),
      ),
    ),
  );
  return [
    viewHeader({ title: "Explain", summary: `See how ${whoami.node} would route a request.` }),
    form,
    path === null
      ? emptyState(
          "explain",
          "Enter a URL",
          "The edge only reads its routing table. It sends no request.",
        )
      : whenLoaded(explanation, (route) => [
          decision(route),
          route.problems.length > 0 &&
            card(
              { title: "Problems that may affect this route" },
              problemList(route.problems, whoami.node),
            ),
        ]),
  ];
}

function decision(route: RouteExplanation): ComponentChildren {
  const { host, app, rule, response, target, filters, destinations, machines, total } = route;
  if (app === null) {
    return notice(
      "warning",
      h("b", null, `No app has the hostname ${host}. `),
      "The edge responds with 404.",
    );
  }
  const effects = filters.map((one) =>
    h("div", null, code(one.name), ` ${one.effect}`, one.app !== app && muted(` (app ${one.app})`)),
  );
  const steps = [
    step("Hostname", code(host), " belongs to the app ", appLink(app)),
    step(
      "Rule",
      rule === null
        ? muted("No routing rule matches")
        : [code(`routes.${rule.index}`), rule.name && ` (${rule.name})`, " matches"],
    ),
    step("Filters", effects.length > 0 ? effects : muted("No filter applies")),
    response === null
      ? [
          step("Destination", destinations.map(destination)),
          step(
            "Machine",
            choice(route),
            h("div", { class: "detail" }, "It receives ", code(target)),
          ),
        ]
      : step(
          "Response",
          h("b", null, `The edge responds with ${response.status}`),
          response.lines.map((line) => h("div", null, code(line))),
        ),
  ];
  return [
    route.warnings.map((warning) => notice("warning", capitalize(warning))),
    card({ title: "Decision" }, h("ol", { class: "steps" }, ...steps)),
    response === null &&
      card(
        {
          title: destinations.length > 1 ? "Machines of the first destination" : "Machines",
          aside:
            total > machines.length
              ? `First ${machines.length} of ${total}`
              : "In order of preference",
        },
        machineTable(route),
      ),
  ];
}

function step(title: string, ...children: ComponentChildren[]): ComponentChild {
  return h("li", null, h("b", null, title), h("div", null, ...children));
}

function destination(one: RouteExplanation["destinations"][number]): ComponentChild {
  return h(
    "div",
    null,
    `${formatPercent(one.share)} to `,
    appLink(one.app),
    one.service && [", service ", code(one.service)],
    one.version && [", version ", code(one.version)],
    one.is_forbidden && [" ", badge("critical", "502: not allowed by route_from")],
  );
}

function choice({ machines, regions }: RouteExplanation): ComponentChild {
  const first = machines.find(({ traffic }) => traffic === "active");
  if (first) return [h("b", null, first.id), ` in ${first.region} is the first choice`];
  if (regions[0]) return `The edge forwards the request to the region ${regions[0].region}`;
  return badge("warning", "No machine is receiving traffic");
}

const METHODS = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
const URL_FIELD = {
  label: "URL",
  name: "url",
  placeholder: "https://shop.example/cart",
  isWide: true,
  isRequired: true,
};
const HEADERS_FIELD = {
  label: "Headers, one per line",
  name: "headers",
  type: "textarea",
  placeholder: "X-Canary: 1",
  isWide: true,
} as const;
