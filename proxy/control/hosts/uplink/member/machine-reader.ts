/** Validates a machine that a restricted host has sent, with the rules of the API. */
import { withAttributes } from "#model/rows/service-attributes.ts";
import { failure, success, type Result } from "#base/result.ts";
import { restrictedMachineId, type RestrictedIdentity } from "#model/rows/grants.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { HostedMachine } from "#model/rows/hosted-machine.ts";
import { splitVia } from "#model/rows/service-via.ts";
import { readDocument } from "../../../apps/objects/documents/documents.ts";

/** Returns the machine with its ID in the cluster and its host's region, or the first error. */
export function readHostedMachine(
  { name, region }: RestrictedIdentity,
  localId: string,
  value: unknown,
): Result<HostedMachine, string> {
  const fields = isObject(value) ? value : {};
  const { cordoned: isCordoned, updated_at: updatedAtMs } = fields;
  const body = {
    ...pick(fields, ["app", "state", "version"]),
    services: pickEach(fields["services"], SERVICE_FIELDS, 100),
    checks: pickEach(fields["checks"], ["service", "name", "status"], 1_000),
  };
  if (body.services === null || body.checks === null || typeof isCordoned !== "boolean")
    return failure("the machine is malformed");
  if (
    !Number.isInteger(updatedAtMs) ||
    Number(updatedAtMs) < 0 ||
    Number(updatedAtMs) > TIME_MAX_MS
  )
    return failure("updated_at is not a valid time; check the host's clock");
  // The grant's check verifies that `via` names the host itself.
  const targets = body.services.map(({ address }) => splitVia(String(address)));
  const services = body.services.map((one, at) => ({ ...one, address: targets[at]?.address }));
  const read = readDocument("machines", localId, { ...body, services });
  if (!read.ok) return failure(read.error[0] ?? "the machine is invalid");
  const id = restrictedMachineId(name, localId);
  return success({
    ...read.value.document,
    services: withAttributes(
      read.value.document.services.map((one, at) => ({ ...targets[at], ...one })),
      attributesIn(fields["server_names"]),
    ),
    id,
    region,
    isCordoned,
    updatedAtMs: Number(updatedAtMs),
  });
}

/** Returns the valid rows among the attributes of a machine's services. */
function attributesIn(list: unknown) {
  const rows = pickEach(list, ["service", "name", "status"], 200) ?? [];
  return (rows as Record<"service" | "name" | "status", string>[]).filter(
    ({ status }) => typeof status === "string" && /^[\w.-]{1,253}$/.test(status),
  );
}

/** Copies only short strings and numbers, which bounds the cost of validating and of describing errors. */
function pick(from: Readonly<Record<string, unknown>>, names: readonly string[]) {
  const picked: Record<string, string | number> = {};
  for (const name of names) {
    const value = from[name];
    if (typeof value === "number" || (typeof value === "string" && value.length <= TEXT_MAX))
      picked[name] = value;
  }
  return picked;
}

/** Returns null unless `list` is short enough and each of its items has all the fields. */
function pickEach(
  list: unknown,
  names: readonly string[],
  countMax: number,
): Record<string, string | number>[] | null {
  if (!Array.isArray(list) || list.length > countMax) return null;
  const items = list.map((item: unknown) => (isObject(item) ? pick(item, names) : {}));
  return items.every((item) => Object.keys(item).length === names.length) ? items : null;
}

const SERVICE_FIELDS = ["name", "address", "protocol", "soft_limit", "hard_limit"];
const TEXT_MAX = 256;
/** The year 2248. Views format the time as a date, which fails for far larger values. */
const TIME_MAX_MS = 2 ** 43;
