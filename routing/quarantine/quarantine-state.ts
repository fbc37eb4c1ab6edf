/**
 * Validates the quarantine's inputs: its persisted state and the breadcrumbs (records of what a
 * thread was working on) from stall reports. These functions never throw.
 */
import type {
  BlamedChangeset,
  ChangeName,
  Hold,
  Image,
  OriginHold,
  QuarantineState,
  RowImage,
  Suspect,
} from "./quarantine.ts";

/** Validates a parsed quarantine state file. Returns null if it is invalid. */
export function readState(value: unknown): QuarantineState | null {
  if (typeof value !== "object" || value === null) return null;
  const state = value as Partial<QuarantineState>;
  const { format, nextId, processedStalls, holds, origins, blamed, cautiousUntil, images } = state;
  if (format !== 1 || !Number.isSafeInteger(nextId)) return null;
  if (!Array.isArray(processedStalls) || !processedStalls.every((id) => typeof id === "string"))
    return null;
  if (!Array.isArray(holds) || !holds.every(isHold)) return null;
  if (!Array.isArray(origins) || !origins.every(isOriginHold)) return null;
  if (!Array.isArray(blamed) || !blamed.every((one) => isName(one?.change))) return null;
  if (!areChangesets(state.changesets)) return null;
  if (!Array.isArray(images) || !images.every(isRowImage)) return null;
  if (cautiousUntil !== null && !Number.isSafeInteger(cautiousUntil)) return null;
  return state as QuarantineState;
}

/** Returns whether `value` is a valid list of persisted changeset records. */
export function areChangesets(value: unknown): value is readonly BlamedChangeset[] {
  return Array.isArray(value) && value.every(isChangeset);
}

/**
 * Converts a decoded breadcrumb (a stalled thread's record of its current work) to the change that
 * it blames. Returns null if it identifies no change.
 */
export function readSuspect(crumb: unknown): Suspect | null {
  if (typeof crumb !== "object" || crumb === null) return null;
  const { what, actor, version, table, key, app, isDown, previous, until, stream } =
    crumb as Readonly<Record<string, unknown>>;
  if (what === "batch") return { kind: "batch", untilVersion: integerOr0(until) };
  const actorId = textOf(actor);
  if (what === "changeset") {
    const changeset = { actorId, version: integerOr0(version), table: textOf(table) };
    return actorId === "" || changeset.version === 0 ? null : { kind: "changeset", changeset };
  }
  if (what !== "row" || typeof table !== "string" || typeof key !== "string") return null;
  const named = { actorId, version: integerOr0(version), table, key, app: textOf(app) };
  const change: ChangeName = stream === 1 ? { ...named, stream } : named;
  const image = readImage(previous);
  const known = image === undefined ? {} : { previous: image };
  return { kind: "row", change, isDown: isDown === true, ...known };
}

/**
 * Extracts the previous values of the rows that a stall report's breadcrumbs (records of recent
 * work) mention.
 */
export function readImages(crumbs: readonly unknown[]): readonly RowImage[] {
  return crumbs.flatMap((crumb) => {
    const suspect = readSuspect(crumb);
    if (suspect?.kind !== "row" || !suspect.previous) return [];
    const { table, key } = suspect.change;
    return [{ table, key, image: suspect.previous }];
  });
}

function isRowImage(value: Partial<RowImage> | null): boolean {
  const { table, key, image } = value ?? {};
  return typeof table === "string" && typeof key === "string" && Boolean(readImage(image));
}

function readImage(value: unknown): Image | undefined {
  if (value === null) return null;
  if (typeof value !== "object" || Array.isArray(value)) return undefined;
  const isPlain = Object.values(value).every(
    (one) => one === null || typeof one === "string" || typeof one === "number",
  );
  return isPlain ? (value as Image) : undefined;
}

function isHold(value: Partial<Hold> | null): boolean {
  const { id, change, isDown: down, previous, expiresMs } = value ?? {};
  const isImage = previous === undefined || readImage(previous) !== undefined;
  return typeof id === "string" && typeof down === "boolean" && isImage && isTime(expiresMs)
    ? isName(change)
    : false;
}

function isOriginHold(value: Partial<OriginHold> | null): boolean {
  return typeof value?.actorId === "string" && typeof value.id === "string"
    ? isTime(value.expiresMs)
    : false;
}

function isChangeset(value: Partial<BlamedChangeset> | null): boolean {
  const { id, actorId, table, stallId, version, stalls, heldMs, expiresMs, isHeld } = value ?? {};
  const texts = [id, actorId, table, stallId].every((text) => typeof text === "string");
  const numbers = [version, stalls, heldMs].every((number) => Number.isFinite(number));
  return texts && numbers && isTime(expiresMs) && typeof isHeld === "boolean";
}

function isName(value: Partial<ChangeName> | undefined): boolean {
  const { actorId, version, table, key, app, stream = 1 } = value ?? {};
  const texts = [actorId, table, key, app].every((text) => typeof text === "string");
  return texts && Number.isSafeInteger(version) && stream === 1;
}

function isTime(value: unknown): boolean {
  return value === null || (typeof value === "number" && Number.isFinite(value));
}

function textOf(value: unknown): string {
  return typeof value === "string" ? value : "";
}

function integerOr0(value: unknown): number {
  return typeof value === "number" && Number.isSafeInteger(value) && value > 0 ? value : 0;
}
