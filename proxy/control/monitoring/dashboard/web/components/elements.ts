/** Small stateless building blocks that all views share. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import { capitalize, formatRelative, formatTime, NO_VALUE } from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import type { Resource } from "../data/resource.ts";
import { icon, type IconName } from "./icons.ts";

export type Tone = "good" | "warning" | "critical" | "info" | "neutral";

/** Renders a view's title. `parent` is the link back to the list that the view belongs to. */
export function viewHeader(options: {
  readonly title: string;
  readonly summary?: ComponentChildren;
  readonly parent?: { readonly title: string; readonly href: string };
  readonly actions?: ComponentChildren;
}): ComponentChild {
  const { title, summary, parent, actions } = options;
  return h(
    "div",
    { class: "view-header" },
    h(
      "div",
      null,
      parent && h("a", { class: "parent", href: parent.href }, `‹ ${parent.title}`),
      h("h1", null, title),
      summary && h("p", { class: "muted" }, summary),
    ),
    actions && h("div", { class: "actions" }, actions),
  );
}

export function card(
  { title, aside }: { readonly title: string; readonly aside?: ComponentChildren },
  ...children: ComponentChildren[]
): ComponentChild {
  return h(
    "section",
    { class: "card" },
    h("header", null, h("h2", null, title), aside && h("div", { class: "aside" }, aside)),
    ...children,
  );
}

export function badge(tone: Tone, text: string): ComponentChild {
  return h("span", { class: `badge ${tone}` }, text);
}

export function code(text: string): ComponentChild {
  return h("code", null, text);
}

export function muted(...children: ComponentChildren[]): ComponentChild {
  return h("span", { class: "muted" }, ...children);
}

/** Renders a value with a line of secondary text below it. */
export function withDetail(main: ComponentChildren, detail: ComponentChildren): ComponentChild {
  return h("div", null, main, detail && h("div", { class: "detail" }, detail));
}

export function appLink(app: string | null): ComponentChild {
  return app ? h("a", { href: hrefOf(["apps", app]) }, app) : muted(NO_VALUE);
}

export function buttonLink(href: string, text: string): ComponentChild {
  return h("a", { class: "button", href }, text);
}

/** Renders a time of day, or the distance from now. The tooltip has the exact time in UTC. */
export function timestamp(timeMs: number, style: "clock" | "relative" = "clock"): ComponentChild {
  const exact = new Date(timeMs).toISOString();
  const text = style === "clock" ? formatTime(timeMs) : formatRelative(timeMs);
  return h("time", { dateTime: exact, title: exact }, text);
}

/** Renders labelled values, and omits those that are null. */
export function facts(entries: Readonly<Record<string, ComponentChildren>>): ComponentChild {
  return h(
    "dl",
    { class: "facts" },
    Object.entries(entries)
      .filter(([, value]) => value !== null)
      .map(([name, value]) => h("div", { key: name }, h("dt", null, name), h("dd", null, value))),
  );
}

export function notice(
  tone: "good" | "warning" | "critical",
  ...children: ComponentChildren[]
): ComponentChild {
  return h(
    "div",
    { class: `notice ${tone}`, role: tone === "critical" ? "alert" : "status" },
    icon(tone),
    h("div", null, ...children),
  );
}

export function emptyState(name: IconName, title: string, hint: ComponentChildren): ComponentChild {
  return h("div", { class: "empty" }, icon(name), h("strong", null, title), h("p", null, hint));
}

/** Renders a resource's data, or a placeholder while it loads, or the reason why it failed. */
export function whenLoaded<Body>(
  { data, error }: Resource<Body>,
  render: (data: Body) => ComponentChildren,
): ComponentChildren {
  // The shell shows one banner for a lost connection.
  const isShown = error !== null && (data === null || error.status !== null);
  const bars = [h("i", null), h("i", null), h("i", null)];
  return [
    isShown && notice("critical", capitalize(error.message)),
    data !== null && render(data),
    data === null &&
      error === null &&
      h("div", { class: "loading", role: "status", "aria-label": "Loading" }, ...bars),
  ];
}
