/** The frame around the views: navigation, connection state, theme and the signed-in user. */
import { h, type ComponentChild, type ComponentChildren, type FunctionComponent } from "preact";
import {
  useCallback,
  useEffect,
  useErrorBoundary,
  useLayoutEffect,
  useMemo,
  useRef,
  useState,
} from "preact/hooks";
import type { Fleet, Whoami } from "../api-schemas.ts";
import { badge, emptyState, notice, viewHeader } from "./components/elements.ts";
import { icon, type IconName } from "./components/icons.ts";
import { isEdgeIncomplete, type ApiError } from "./data/api-client.ts";
import { formatTime } from "./data/format.ts";
import { hrefOf, useLocation } from "./data/location.ts";
import { PollingContext, useResource } from "./data/resource.ts";
import { chooseTheme, useTheme } from "./data/theme.ts";
import { AppView } from "./views/app-detail.ts";
import { Apps } from "./views/apps.ts";
import { Explain } from "./views/explain.ts";
import { HistoryView } from "./views/history.ts";
import { Overview } from "./views/overview.ts";
import { RequestView } from "./views/request-detail.ts";
import { Requests } from "./views/requests.ts";
import { StallsView } from "./views/stalls.ts";
import type { ViewProps } from "./views/view.ts";

interface ShellProps {
  readonly whoami: Whoami;
  /** Ends the session. The reason is null if the user chose to sign out. */
  readonly signOut: (reason: string | null) => void;
}

export function Shell({ whoami, signOut }: ShellProps): ComponentChild {
  const [isPaused, setPaused] = useState(false);
  /** The time of the last response, while the edge is unreachable. */
  const [lostSinceMs, setLostSinceMs] = useState<number | null>(null);
  const [isIncomplete, setIncomplete] = useState(isEdgeIncomplete);
  const respondedMs = useRef(Date.now());
  const report = useCallback(
    (error: ApiError | null) => {
      if (error?.status === 401) return signOut("The token has expired or was revoked.");
      if (error?.status === null) return setLostSinceMs(respondedMs.current);
      respondedMs.current = Date.now();
      setLostSinceMs(null);
      setIncomplete(isEdgeIncomplete());
    },
    [signOut],
  );
  const polling = useMemo(() => ({ isPaused, report }), [isPaused, report]);
  const theme = useTheme();
  const other = theme === "dark" ? "light" : "dark";
  const [tone, state] = isPaused
    ? ["neutral", "Paused"]
    : lostSinceMs === null
      ? ["good", "Live"]
      : ["critical", "Disconnected"];
  const tools = [
    h("span", { class: `connection ${tone}`, role: "status" }, state),
    isPaused
      ? toolButton("play", "Resume live updates", () => setPaused(false))
      : toolButton("pause", "Pause live updates", () => setPaused(true)),
    toolButton(other, `Switch to the ${other} theme`, () => chooseTheme(other)),
    whoami.has_auth && toolButton("signOut", "Sign out", () => signOut(null)),
  ];
  const frame = h(Frame, { whoami, tools, lostSinceMs, isIncomplete });
  return h(PollingContext.Provider, { value: polling }, frame);
}

function Frame(props: {
  readonly whoami: Whoami;
  readonly tools: readonly ComponentChild[];
  readonly lostSinceMs: number | null;
  readonly isIncomplete: boolean;
}): ComponentChild {
  const { whoami, tools, lostSinceMs } = props;
  const place = useLocation();
  const isOperator = whoami.scope !== "app";
  const sections = SECTIONS.filter(({ isForApps }) => isOperator || isForApps);
  const name = place.view === "overview" && !isOperator ? "apps" : place.view;
  const section = sections.find((one) => one.name === name);
  const fleet = useResource<Fleet>(isOperator ? "fleet" : null, {
    everyMs: name === "overview" ? OVERVIEW_EVERY_MS : BADGE_EVERY_MS,
  });
  // Some views poll rarely or never, so the connection state needs requests of its own.
  useResource<Whoami>("whoami");
  const problems = fleet.data?.problems ?? [];
  const main = useRef<HTMLElement>(null);
  const page = `${name}/${place.id}`;
  usePageChange(page, () => main.current?.focus({ preventScroll: true }));
  useSearchShortcut();
  const count = problems.length > 0 ? `(${problems.length}) ` : "";
  const title = `${count}${place.id ?? section?.title ?? "Not found"} · ${whoami.node} · Patina`;
  useEffect(() => void (document.title = title), [title]);
  const links = sections.map((one) =>
    h(
      "a",
      { href: hrefOf([one.name]), "aria-current": one === section ? "page" : undefined },
      icon(one.name),
      one.title,
      one.name === "overview" && problems[0] && badge(problems[0].severity, `${problems.length}`),
    ),
  );
  const view = (place.id === null ? null : section?.item) ?? section?.list ?? NotFound;
  return [
    h(
      "header",
      { class: "top-bar" },
      h(
        "button",
        { class: "button skip", onClick: () => main.current?.focus() },
        "Skip to content",
      ),
      h(
        "a",
        { class: "brand", href: "#/" },
        h("img", { src: "assets/icon.svg", alt: "" }),
        "Patina",
      ),
      h("nav", { "aria-label": "Views" }, ...links),
      h("span", { class: "identity" }, h("b", null, whoami.node), accessOf(whoami)),
      h("div", { class: "tools" }, ...tools),
    ),
    h(
      "main",
      { ref: main, tabIndex: -1 },
      lostSinceMs !== null &&
        notice(
          "critical",
          h("b", null, `${whoami.node} is not responding. `),
          `This page shows data from ${formatTime(lostSinceMs)} and keeps retrying.`,
          " Any other edge can show the fleet.",
        ),
      props.isIncomplete && incompleteNotice(whoami.node),
      h(ErrorBoundary, { key: page }, h(view, { ...place, whoami, fleet })),
    ),
  ];
}

function incompleteNotice(node: string): ComponentChild {
  const title = h("b", null, `${node} has not caught up with the cluster. `);
  return notice("critical", title, "Apps, hostnames and machines may be missing from this page.");
}

/** Keeps the navigation working if a view throws, as it may when an upgrade changes the API. */
function ErrorBoundary({ children }: { readonly children?: ComponentChildren }): ComponentChildren {
  const [error] = useErrorBoundary((thrown) => reportError(thrown));
  if (!error) return children;
  return notice("critical", h("b", null, "This view failed. Reload the page. "), String(error));
}

/** Scrolls to the top and moves the focus when another page opens, as a page load would. */
function usePageChange(page: string, focusContent: () => void): void {
  const shown = useRef(page);
  useEffect(() => {
    if (shown.current === page) return;
    shown.current = page;
    scrollTo(0, 0);
    if (!(document.activeElement instanceof HTMLInputElement)) focusContent();
  }, [page]);
}

/** Opens the app search when the user presses `/` outside a form field. */
function useSearchShortcut(): void {
  useLayoutEffect(() => {
    const onKey = (event: KeyboardEvent): void => {
      const isTyping =
        (event.target as Element).closest("input, textarea, select, dialog") !== null;
      if (event.key !== "/" || event.ctrlKey || event.metaKey || isTyping) return;
      event.preventDefault();
      const search = document.querySelector<HTMLElement>("input[type=search]");
      if (search === null) location.assign(hrefOf(["apps"]));
      else search.focus();
    };
    document.body.addEventListener("keydown", onKey);
    return () => document.body.removeEventListener("keydown", onKey);
  }, []);
}

function toolButton(name: IconName, label: string, onClick: () => void): ComponentChild {
  return h("button", { class: "tool", "aria-label": label, title: label, onClick }, icon(name));
}

function accessOf({ has_auth: hasAuth, scope, app }: Whoami): string {
  if (!hasAuth) return "No token required";
  return { admin: "Admin", read: "Read-only", metrics: "Metrics", app: `App ${app}` }[scope];
}

function NotFound(): ComponentChild {
  const hint = "This view does not exist, or your token does not have access to it.";
  return [viewHeader({ title: "Not found" }), emptyState("search", "Nothing to show", hint)];
}

interface Section {
  readonly name: IconName;
  readonly title: string;
  readonly list: FunctionComponent<ViewProps>;
  /** The view for a link with an ID. */
  readonly item?: FunctionComponent<ViewProps>;
  /** Whether an app's token may open the section. */
  readonly isForApps?: boolean;
}

const SECTIONS: readonly Section[] = [
  { name: "overview", title: "Overview", list: Overview },
  { name: "apps", title: "Apps", list: Apps, item: AppView, isForApps: true },
  { name: "explain", title: "Explain", list: Explain },
  { name: "requests", title: "Requests", list: Requests, item: RequestView, isForApps: true },
  { name: "history", title: "History", list: HistoryView, isForApps: true },
  { name: "stalls", title: "Stalls", list: StallsView },
];
/** The edges sample their traffic at this interval. */
const OVERVIEW_EVERY_MS = 5_000;
/** Each poll queries every edge, so it is rare in views that only show the number of problems. */
const BADGE_EVERY_MS = 15_000;
