/** Chooses the content coding for a request. The cache uses the same choice in its keys. */
import { weightsOf } from "./weighted-list.ts";

/** The codings of the edge, in the default order of preference. */
export const ALL_CODINGS = ["zstd", "br", "gzip"] as const;
export type CodingName = (typeof ALL_CODINGS)[number];
export type CompressionSetting = boolean | readonly CodingName[];

/** The request slot that is set if the response is uncompressed only because the edge is busy. */
export const WAS_SKIPPED: { readonly name: string; readonly value?: true } = {
  name: "compression was skipped",
};

export function offeredBy(setting: CompressionSetting): readonly CodingName[] {
  return setting === true ? ALL_CODINGS : setting || [];
}

/** Returns the coding for a complete response, or null if it must not be compressed. */
export function negotiate(
  offered: readonly CodingName[],
  request: { headerValues(name: string): string[] },
): CodingName | null {
  if (request.headerValues("range").length > 0) return null;
  if (forbidsTransform(request.headerValues("cache-control"))) return null;
  return preferredCoding(offered, weightsOf(request.headerValues("accept-encoding")));
}

/** Returns the coding that the client ranks highest, with the app's order breaking ties. */
export function preferredCoding(
  offered: readonly CodingName[],
  weights: ReadonlyMap<string, number>,
): CodingName | null {
  const weightOf = (name: CodingName): number => weights.get(name) ?? weights.get("*") ?? 0;
  const best = Math.max(weights.get("identity") ?? 0, ...offered.map(weightOf));
  return offered.find((name) => best > 0 && weightOf(name) === best) ?? null;
}

export function forbidsTransform(cacheControl: readonly string[]): boolean {
  return cacheControl.some((value) => /no-transform/i.test(value));
}
