/**
 * Limits the app settings that a namespace may attach to its routes. It has the powers of an app token, and
 * may also set authentication and, up to the operator's ceiling, the body size.
 */
import { failure, type Result, success } from "#base/result.ts";
import type { Model } from "./model.ts";
import type { AttachedSettings } from "./resources.ts";

interface LimitedSettings {
  readonly settings: AttachedSettings["settings"];
  /** Describes each value that has been lowered. */
  readonly notes: readonly string[];
}

/** Validates a namespace's settings. The caller adds `forward_auth` after it has checked the destination. */
export function limitSettings(model: Model, written: object): Result<LimitedSettings, string> {
  const { readSettings, namespaceSettings, bodyBytesMax: ceiling } = model.settings;
  const read = readSettings(written);
  if (!read.ok) return read;
  const settings = read.value;
  const reserved = Object.keys(settings).find((name) => !namespaceSettings.has(name));
  if (reserved !== undefined) return failure(`a namespace cannot set ${reserved}`);
  const size = settings["body_bytes_max"];
  if (ceiling === 0 || typeof size !== "number" || (size > 0 && size <= ceiling))
    return success({ settings, notes: [] });
  const note = `Request bodies are limited to ${ceiling} bytes by sources.kubernetes.body_bytes_max`;
  return success({ settings: { ...settings, body_bytes_max: ceiling }, notes: [note] });
}
