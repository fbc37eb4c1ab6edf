/** Finds the hostname record that matches a host, by the priorities of `base/net/hostname-patterns.ts`. */
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import { normaliseHost } from "#base/net/host-port.ts";
import { broadPatternsOf, isBroadPattern } from "#base/net/hostname-patterns.ts";
import type { RouteParts } from "./app-routes.ts";
import { APP, appOfRoute, HOSTNAME, ROUTE } from "./memory/layout.ts";
import { textOfName } from "./memory/names.ts";
import type { TableMemory } from "./memory/table-memory.ts";
import type { TextIndex } from "./memory/text-index.ts";
import { firstCodeOfText, readText } from "./memory/texts.ts";

/** Returns the offset of the record, or 0 if none matches. */
export function findHostname(index: TextIndex, host: string): number {
  const exact = index.find(host);
  if (exact !== 0) return exact;
  const name = normaliseHost(host);
  const direct = index.find(name);
  if (direct !== 0) return direct;
  const dot = name.indexOf(".");
  const wildcard = dot < 0 ? 0 : index.find(`*${name.slice(dot)}`);
  // The catch-all must not claim TCP ports.
  if (wildcard !== 0 || host.startsWith(":")) return wildcard;
  for (const pattern of broadPatternsOf(name)) {
    const found = index.find(pattern);
    if (found !== 0) return found;
  }
  return 0;
}

/** Returns whether a hostname record is a deep wildcard or the catch-all. */
export function isBroadRecord(memory: TableMemory, hostname: number): boolean {
  const text = hostname + HOSTNAME.text;
  return firstCodeOfText(memory, text) === ASTERISK && isBroadPattern(readText(memory, text));
}

/** Returns the app and service of a hostname record, or null if it has no route. */
export function routePartsOf(memory: TableMemory, hostname: number): RouteParts | null {
  const { words } = memory;
  const route = loadAcquire(words, hostname + HOSTNAME.route);
  if (route < 0) return null;
  const app = appOfRoute(words, route);
  const service = route === app ? null : textOfName(memory, words[route + ROUTE.service] as number);
  return { appId: readText(memory, app + APP.text), service };
}

const ASTERISK = 0x2a;
