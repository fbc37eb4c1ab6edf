/**
 * The origins of a lifted row are the versions that wrote it before it was lifted. A replica that has
 * collected the row's tombstone knows only those, so they are replicated with the row, as the value
 * of its sentinel: `actorId:version`, separated by spaces.
 */
import type { SqlValue } from "../../types.ts";
import type { VersionName } from "../quarantine.ts";
import { actorIdToBytes } from "../wire/actor-id.ts";

/** Retains the earliest origins if there are too many. */
export function encodeOrigins(origins: readonly VersionName[]): string {
  const names = new Set(origins.map(({ actorId, version }) => `${actorId}:${version}`));
  return [...names].slice(0, ORIGINS_MAX).join(" ");
}

/** `value` may come from a peer. Malformed parts are ignored. */
export function decodeOrigins(value: SqlValue | undefined): VersionName[] {
  if (typeof value !== "string") return [];
  return value.split(" ", ORIGINS_MAX).flatMap((name) => {
    const [, actorId = "", version] = /^(.{36}):(\d{1,15})$/.exec(name) ?? [];
    return actorIdToBytes(actorId) === null ? [] : [{ actorId, version: Number(version) }];
  });
}

const ORIGINS_MAX = 16;
