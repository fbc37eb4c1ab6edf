/** Quotes an invalid value in an error message. */

/** Returns the value as JSON, truncated to 80 characters. */
export function printShort(value: unknown): string {
  const printed = JSON.stringify(value, (_key, one: unknown) =>
    typeof one === "bigint" ? Number(one) : one,
  );
  return printed.length > 80 ? `${printed.slice(0, 80)}...` : printed;
}
