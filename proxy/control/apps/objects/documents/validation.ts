/** Validates a request body, and describes each error with its position and the allowed values. */
import { printShort } from "#base/text/print-short.ts";
import type { z } from "zod";
import { quotableValue } from "#base/text/secrets.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { failure, success, type Result } from "#base/result.ts";

export function parse<Output>(
  schema: z.ZodType<Output>,
  body: unknown,
): Result<Output, readonly string[]> {
  const parsed = schema.safeParse(body, { reportInput: true });
  return parsed.success ? success(parsed.data) : failure(parsed.error.issues.map(describeIssue));
}

export function describeIssue(issue: z.core.$ZodIssue): string {
  const place = issue.path.join(".") || "the body";
  const found = describeInput(issue);
  const allowed =
    issue.code === "invalid_type"
      ? `a value of type ${issue.expected}`
      : issue.code === "invalid_value"
        ? issue.values.map((value) => JSON.stringify(value)).join(", ")
        : issue.message;
  return `${place}: found ${found}; allowed: ${allowed}`;
}

/** Names only the offending field if the input is a complete object, all of whose strings would be redacted. */
function describeInput(issue: z.core.$ZodIssue): string {
  if (issue.code === "unrecognized_keys") {
    const [first, ...more] = issue.keys;
    return `the unknown field ${printShort(first)}${more.length > 0 ? ` and ${more.length} more` : ""}`;
  }
  const field = issue.code === "invalid_union" ? issue.discriminator : undefined;
  const value = field !== undefined && isObject(issue.input) ? issue.input[field] : issue.input;
  return value === undefined ? "nothing" : printShort(quotableValue(value, issue.path));
}
