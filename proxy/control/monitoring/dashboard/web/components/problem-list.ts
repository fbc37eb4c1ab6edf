/** A list of problems, each with its severity and its kind. */
import { h, type ComponentChild } from "preact";
import type { FleetProblem } from "#proxy/control/problem-schema.ts";
import { hrefOf } from "../data/location.ts";
import { icon } from "./icons.ts";

/** `node` is the edge that serves the page. */
export function problemList(problems: readonly FleetProblem[], node: string): ComponentChild {
  return h(
    "ul",
    { class: "problems" },
    problems.map((one) => problem(one, node)),
  );
}

function problem(
  { kind, severity, subject, message, remedy, code, app }: FleetProblem,
  node: string,
): ComponentChild {
  // Only the edge that stalled has the report.
  const hasReport = (kind === "quarantine" || kind === "edge-stalled") && subject === node;
  return h(
    "li",
    { class: severity },
    icon(severity),
    h(
      "b",
      null,
      h("span", { class: "unseen" }, `${severity}: `),
      CONDITION_TITLES.get(code) ?? PROBLEM_TITLES[kind],
    ),
    h(
      "span",
      null,
      message,
      " ",
      hasReport && h("a", { href: hrefOf(["stalls"]) }, "Show report"),
      app !== undefined && h("a", { href: hrefOf(["apps", app]) }, `Show ${app}`),
      remedy !== undefined && [
        h("br", null),
        ...`${remedy}.`.split("`").map((part, at) => (at % 2 === 0 ? part : h("code", null, part))),
      ],
    ),
  );
}

/** Titles that are more specific than that of the condition's kind. */
const CONDITION_TITLES: ReadonlyMap<string | undefined, string> = new Map([
  ["backend-failing", "Failing backend"],
  ["app-slow", "Slow app"],
]);
const PROBLEM_TITLES: Readonly<Record<FleetProblem["kind"], string>> = {
  "edge-stale": "Stale edge",
  "edge-silent": "Unresponsive edge",
  "edge-fault": "Host fault",
  "edge-stalled": "Stall",
  "host-down": "Host down",
  quarantine: "Quarantine",
  "writer-throttled": "Throttled writer",
  "rows-removed": "Removed rows",
  "rows-unresolved": "Differing rows",
  certificate: "Certificate",
  traffic: "Failing requests",
  source: "Source",
  setting: "App setting",
};
