/** Line icons on a 24 by 24 grid. They are decorative, so each needs a text label next to it. */
import { h, type ComponentChild } from "preact";

export type IconName = keyof typeof PATHS;

export function icon(name: IconName): ComponentChild {
  return h(
    "svg",
    { class: "icon", viewBox: "0 0 24 24", "aria-hidden": true },
    h("path", { d: PATHS[name] }),
  );
}

const RING = "M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0";
const PATHS = {
  overview: `${RING}h18M12 3c-5 5-5 13 0 18c5-5 5-13 0-18`,
  apps: "M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h6v6h-6z",
  explain: "M3 12h5c5 0 3-6 8-6h5M8 12c5 0 3 6 8 6h5M18 3l3 3-3 3M18 15l3 3-3 3",
  requests: "M4 8h16l-4-4M20 16H4l4 4",
  history: `${RING}M12 7v5l3.5 2`,
  stalls: "M2 13h4l3-8 4 14 2-6h2M20 13h2",
  good: `${RING}M8 12.5l3 3 5-6`,
  warning: "M12 4l9.5 16h-19zM12 10v4.5M12 17.2v.1",
  critical: `${RING}M12 7.5v5.5M12 16.4v.1`,
  search: "M4 10.5a6.5 6.5 0 1 0 13 0a6.5 6.5 0 1 0-13 0M15.5 15.5L20 20",
  light:
    "M8 12a4 4 0 1 0 8 0a4 4 0 1 0-8 0M12 2v2M12 20v2M2 12h2M20 12h2M5 5l1.4 1.4M17.6 17.6L19 19M5 19l1.4-1.4M17.6 6.4L19 5",
  dark: "M20 14.5A8.5 8.5 0 1 1 9.5 4a7 7 0 0 0 10.5 10.5z",
  pause: "M9 6v12M15 6v12",
  play: "M8 5.5v13l10-6.5z",
  signOut: "M10 4H5v16h5M10 12h10M16 8l4 4-4 4",
} as const;
