/**
 * Raises and clears the conditions in `declarations.ts`. A component needs only its logger, which leads to
 * the list of its process. The conditions of a thread are cleared when the thread exits.
 */
import type { LogFields, Logger } from "#base/logger.ts";
import { type ConditionCode, CONDITIONS, isAlerting } from "./declarations.ts";
import type { ConditionInstance } from "#base/condition-sink.ts";

/**
 * Lists a condition or updates its message. If its severity raises an alert, each call also logs an error
 * with the code as its event. `fields` must contain the declared subject, and may contain a `count`.
 */
export function raiseCondition(
  log: Logger,
  code: ConditionCode,
  message: string,
  fields: LogFields = {},
): void {
  log.conditions?.raise(code, instanceOf(code, message, fields));
  if (isAlerting(code)) log.error(code, message, fields);
}

/** Clears one instance of a condition, or without `subject` all that this thread has raised. */
export function clearCondition(log: Logger, code: ConditionCode, subject?: string): void {
  log.conditions?.clear(code, subject);
}

/**
 * Raises a condition, or clears it if `message` is null. It alerts only when the condition begins, so a
 * periodic check can call it with every result.
 */
export function setCondition(
  log: Logger,
  code: ConditionCode,
  message: string | null,
  fields: LogFields = {},
): void {
  if (listCondition(log, code, message, fields) && isAlerting(code))
    log.error(code, message ?? "", fields);
}

/** Like `setCondition`, for an owner that decides by itself when to alert. Returns true if it has begun. */
export function listCondition(
  log: Logger,
  code: ConditionCode,
  message: string | null,
  fields: LogFields = {},
): boolean {
  const instance = instanceOf(code, message ?? "", fields);
  if (message !== null) return log.conditions?.raise(code, instance) ?? true;
  clearCondition(log, code, instance.subject);
  return false;
}

/** Joins the first few of `total` items, and counts the rest. */
export function firstItems(items: readonly string[], total = items.length): string {
  const shown = items.slice(0, ITEMS_MAX);
  return shown.join(", ") + (total > shown.length ? ` and ${total - shown.length} more` : "");
}

function instanceOf(code: ConditionCode, message: string, fields: LogFields): ConditionInstance {
  const { [CONDITIONS[code].subject ?? ""]: subject, count } = fields;
  return {
    subject: typeof subject === "string" ? subject : "",
    message,
    count: typeof count === "number" ? count : 1,
  };
}

const ITEMS_MAX = 3;
