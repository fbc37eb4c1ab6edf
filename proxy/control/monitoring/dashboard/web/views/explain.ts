/** Shows the routing decision for a request, step by step, without sending it. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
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
import { field, submitButton } from "../components/form.ts";
import { machineTable } from "../components/machine-table.ts";
import { problemList } from "../components/problem-list.ts";
import { pathOf } from "../data/api-client.ts";
import { capitalize, formatPercent } from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import { useResource } from "../data/resource.ts";
import { maskHeader, maskUrl, publicPartOf } from "../data/typed-secrets.ts";
import type { ViewProps } from "./view.ts";

/** The values of the form. */
interface TypedRequest {
  readonly url: string;
  readonly method: string;
  readonly client: string;
  readonly header: readonly string[];
}

export function Explain({ query, whoami }: ViewProps): ComponentChildren {
  const [request, submit] = useTypedRequest(query);
  const masked = { ...request, url: maskUrl(request.url), header: request.header.map(maskHeader) };
  const path = request.url === "" ? null : pathOf(["explain"], masked);
  const explanation = useResource<RouteExplanation>(path);
  return [
    viewHeader({ title: "Explain", summary: `See how ${whoami.node} would handle a request.` }),
    requestForm(request, submit),
    path === null
      ? emptyState(
          "explain",
          "Enter a URL",
          "The edge runs the request through its filters, but does not send it.",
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

/**
 * Keeps the complete request in memory, and only its public parts in the page's URL. Any header can hold a
 * secret, so the URL has none.
 */
function useTypedRequest(query: URLSearchParams): [TypedRequest, (typed: TypedRequest) => void] {
  const [submitted, setSubmitted] = useState<TypedRequest | null>(null);
  const linked: TypedRequest = {
    url: query.get("url") ?? "",
    method: query.get("method") ?? "",
    client: query.get("client") ?? "",
    header: query.getAll("header"),
  };
  const link = linkOf(linked);
  const fullLink = hrefOf(["explain"], { ...linked });
  // A link that was written by hand can have secrets too.
  useEffect(() => {
    if (fullLink === link) return;
    setSubmitted(linked);
    location.replace(link);
  }, [fullLink]);
  const submit = (typed: TypedRequest): void => {
    setSubmitted(typed);
    location.assign(linkOf(typed));
  };
  const isCurrent = submitted !== null && linkOf(submitted) === fullLink;
  return [isCurrent ? submitted : linked, submit];
}

function linkOf({ url, method, client }: TypedRequest): string {
  return hrefOf(["explain"], { url: publicPartOf(url), method, client });
}

function requestForm(request: TypedRequest, submit: (typed: TypedRequest) => void): ComponentChild {
  const { url, method, client, header } = request;
  const methods = new Set([...METHODS, method || "GET"]);
  const onSubmit = (event: Event): void => {
    event.preventDefault();
    const values = new FormData(event.currentTarget as HTMLFormElement);
    const valueOf = (name: string): string => ((values.get(name) ?? "") as string).trim();
    submit({
      url: valueOf("url"),
      method: valueOf("method"),
      client: valueOf("client"),
      header: valueOf("headers")
        .split(/\s*\n\s*/)
        .filter(Boolean),
    });
  };
  // Without `autocomplete`, a browser saves the typed text with the history entry.
  return h(
    "form",
    { class: "fields", autocomplete: "off", onSubmit },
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
      { open: header.length > 0 || client !== "" },
      h("summary", null, "Headers and client address"),
      h(
        "div",
        { class: "fields top" },
        field({ ...HEADERS_FIELD, value: header.join("\n") }),
        field({ label: "Client address", name: "client", value: client, placeholder: "192.0.2.1" }),
      ),
    ),
  );
}

function decision(route: RouteExplanation): ComponentChildren {
  const { outcome, destinations, machines, total } = route;
  const steps = [...passedSteps(route), step("Result", result(route))];
  const isForwarded = outcome.kind === "machine" || outcome.kind === "region";
  const hasMachines = isForwarded || (destinations.length > 0 && isAboutRoute(outcome));
  return [
    route.warnings.map((warning) => notice("warning", capitalize(warning))),
    card({ title: "Decision" }, h("ol", { class: "steps" }, ...steps)),
    hasMachines &&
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

/** Returns only the steps that the request reaches, in the order in which it does. */
function passedSteps(route: RouteExplanation): ComponentChild[] {
  const { host, app, outcome, rule, filters, destinations } = route;
  if (app === null) return [step("Hostname", h("b", null, `No app has the hostname ${host}`))];
  const hostname = step("Hostname", code(host), " belongs to the app ", appLink(app));
  if (outcome.kind === "handshake_failure" || (outcome.kind === "no_connection" && !outcome.error))
    return [hostname];
  const effects = filters.map((one) =>
    h("div", null, code(one.name), ` ${one.effect}`, one.app !== app && muted(` (app ${one.app})`)),
  );
  const filtered = step("Filters", effects.length > 0 ? effects : muted("No filter applies"));
  const isRouted =
    outcome.kind === "machine" ||
    outcome.kind === "region" ||
    outcome.app !== app ||
    isAboutRoute(outcome) ||
    filters.some(({ name }) => name === "routing rules" || name === "cache");
  if (!isRouted) return [hostname, filtered];
  const matched =
    rule === null
      ? muted("No routing rule matches")
      : [code(`routes.${rule.index}`), rule.name && ` (${rule.name})`, " matches"];
  const chosen =
    destinations.length > 0 ? [step("Destination", destinations.map(destination))] : [];
  return [hostname, filtered, step("Rule", matched), ...chosen];
}

function isAboutRoute({ error }: RouteExplanation["outcome"]): boolean {
  return error?.startsWith("ROUTE_") === true;
}

function result({ outcome, response, target, scheme }: RouteExplanation): ComponentChildren {
  const { kind, summary, machine, assumptions } = outcome;
  const choice = machine === null ? "" : `${machine} is the first choice. `;
  const isForwarded = kind === "machine" || kind === "region";
  const lines = kind === "response" ? (response?.lines ?? []) : [];
  return [
    h("b", null, capitalize(summary)),
    isForwarded &&
      scheme !== "tcp" &&
      h("div", { class: "detail" }, `${choice}It receives `, code(target)),
    lines.map((line) => h("div", null, code(line))),
    assumptions.map(({ subject, message }) =>
      h(
        "div",
        { class: "detail" },
        badge("warning", `Depends on ${DEPENDENCIES[subject]}`),
        ` ${capitalize(message)}.`,
      ),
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

const DEPENDENCIES: Readonly<
  Record<RouteExplanation["outcome"]["assumptions"][number]["subject"], string>
> = {
  auth_server: "the auth server",
  password: "the password",
  client_certificate: "the client's certificate",
  client_address: "the client's address",
  load: "load",
  health: "the machine's health",
  chance: "chance",
  pause: "the pause",
  other_region: "another region",
};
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
