/** The hosts and apps with which every seed starts. */
import type { Rule } from "./history.ts";

/** `edge-1` creates the cluster, `home-1` is outbound-only, and `worker-2` joins only in a step. */
export const HOSTS = ["edge-1", "edge-2", "worker-1", "home-1", "worker-2"] as const;
export type HostName = (typeof HOSTS)[number];

export const EDGES = ["edge-1", "edge-2"] as const satisfies HostName[];
export const OUTBOUND_ONLY_HOST = "home-1" satisfies HostName;
export const LATE_HOST = "worker-2" satisfies HostName;
export const RELOCATED_HOST = "worker-1" satisfies HostName;
export const INITIAL_HOSTS: readonly HostName[] = HOSTS.filter((host) => host !== LATE_HOST);

export interface AppLayout {
  /** A site has a copy in the files of each of its hosts. Other apps are published through the API. */
  readonly source: "site" | "api";
  /** The host of each machine. */
  readonly hosts: readonly HostName[];
  readonly hasPassword: boolean;
}

const LAYOUT = {
  shop: { source: "site", hosts: ["worker-1", "edge-2"], hasPassword: false },
  forum: { source: "site", hosts: ["worker-1", "edge-1"], hasPassword: false },
  wiki: { source: "site", hosts: ["edge-1", "edge-2"], hasPassword: true },
  blog: { source: "site", hosts: ["worker-1", "worker-1"], hasPassword: false },
  docs: { source: "site", hosts: ["worker-1", "worker-1"], hasPassword: false },
  photos: { source: "site", hosts: ["home-1", "home-1"], hasPassword: false },
  tenants: { source: "site", hosts: ["worker-1", "edge-1"], hasPassword: false },
  queue: { source: "api", hosts: ["worker-1", "home-1"], hasPassword: false },
  db: { source: "api", hosts: ["worker-1", "edge-2"], hasPassword: false },
  admin: { source: "api", hosts: ["worker-1", "edge-1"], hasPassword: true },
} as const satisfies Record<string, AppLayout>;

const FIRST_PASSWORD: Rule = { kind: "password", visitor: "alice" };

export type AppName = keyof typeof LAYOUT;
export const APPS: Readonly<Record<AppName, AppLayout>> = LAYOUT;
export const APP_NAMES = Object.keys(APPS) as AppName[];

/** The app that has a TCP service instead of an HTTP one. */
export const TCP_APP = "db" satisfies AppName;
export const TCP_PORT = 20_000;

/** The wildcard covers every other hostname, so its app receives the requests of any lost route. */
export const WILDCARD = { hostname: "*.example.test", app: "tenants" } as const;

/** A hostname that moves between two sites in one file. It starts at the first. */
export const ALIAS = {
  hostname: "news.example.test",
  host: "worker-1",
  apps: ["blog", "docs"],
} as const;

/** Returns the hostname at which visitors request an app, or its port claim. */
export function hostnameOf(app: AppName): string {
  return app === TCP_APP ? `:${TCP_PORT}` : `${app}.example.test`;
}

export function initialRuleOf(app: AppName): Rule | null {
  return APPS[app].hasPassword ? FIRST_PASSWORD : null;
}

/** Returns the edge of a host's region, if there is a cluster per region. `edge-2` is alone in its region. */
export function gatewayOf(host: HostName): HostName {
  return host === "edge-2" ? host : "edge-1";
}

export function isEdge(host: HostName): boolean {
  return EDGES.some((edge) => edge === host);
}

export function hasAliasRole(app: AppName): boolean {
  return ALIAS.apps.some((one) => one === app);
}
