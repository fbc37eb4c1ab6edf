/** The edge's quarantine, and its stall and crash reports with their stack traces. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import type { Stall, Stalls } from "../../api-schemas.ts";
import {
  badge,
  card,
  code,
  emptyState,
  facts,
  muted,
  timestamp,
  viewHeader,
  whenLoaded,
} from "../components/elements.ts";
import { formatDuration } from "../data/format.ts";
import { hrefOf } from "../data/location.ts";
import { useResource } from "../data/resource.ts";
import { Quarantine } from "./quarantine.ts";
import type { ViewProps } from "./view.ts";

export function StallsView({ query, whoami }: ViewProps): ComponentChildren {
  const reports = useResource<Stalls>("stalls", { everyMs: 5_000 });
  const linked = query.get("report");
  return [
    viewHeader({ title: "Stalls", summary: `Stalls, crashes and their causes on ${whoami.node}.` }),
    h(Quarantine, { whoami }),
    card(
      { title: "Reports", aside: "Newest first" },
      whenLoaded(reports, ({ stalls }) =>
        stalls.length === 0
          ? emptyState("good", "No reports", "The watchdog has recorded no stall or crash.")
          : stalls.map((stall, at) => {
              const isLinked = stall.id === linked;
              const isOpen = linked === null ? at === 0 : isLinked;
              return h(Report, { key: stall.id, stall, isOpen, isLinked });
            }),
      ),
    ),
  ];
}

function Report(props: { stall: Stall; isOpen: boolean; isLinked: boolean }): ComponentChild {
  const { stall, isOpen, isLinked } = props;
  const element = useRef<HTMLDetailsElement>(null);
  useEffect(() => {
    if (isLinked) element.current?.scrollIntoView({ block: "nearest" });
  }, [isLinked]);
  const before = new Date(stall.time).toISOString();
  const frames = stall.stack.map((frame) =>
    h(
      "li",
      null,
      frame.function || "(anonymous)",
      " ",
      muted(`${frame.url.replace("file://", "")}:${frame.line}:${frame.column}`),
    ),
  );
  return h(
    "details",
    { class: "report", open: isOpen, ref: element },
    h(
      "summary",
      null,
      badge(stall.kind === "crash" ? "critical" : "warning", KINDS[stall.kind]),
      h("b", null, stall.thread),
      muted(timestamp(stall.time), " · ", timestamp(stall.time, "relative")),
    ),
    facts({
      Report: code(stall.id),
      "Unresponsive for": stall.kind === "crash" ? null : formatDuration(stall.silent_ms),
      "Working on": stall.work,
      Error: stall.error,
      History: h("a", { href: hrefOf(["history"], { before }) }, "Changes before this"),
    }),
    frames.length > 0 && h("ol", { class: "stack", "aria-label": "Stack trace" }, frames),
  );
}

const KINDS: Readonly<Record<Stall["kind"], string>> = {
  stall: "Stall",
  crash: "Crash",
  silence: "Unresponsive",
};
