/**
 * Serializes the API's objects. It is separate from `documents.ts`, so that a host that only serves reads
 * never has to load and build the validation schemas.
 */
import { parseObject } from "#model/settings/setting-values.ts";
import type { SettingsSchema } from "#model/settings/settings-schema.ts";
import { printDuration } from "#base/text/duration.ts";
import type { CheckDocument, ObjectKind, StoredObject } from "#replica/store/write/objects.ts";
import { printTarget } from "./hostname-target.ts";

/** Converts a stored object to its API form: the document, its owner and its last update time. */
export function printObject(
  kind: ObjectKind,
  stored: StoredObject,
  schema: SettingsSchema,
): unknown {
  return TO_JSON[kind](stored as never, schema);
}

function printSettings(schema: SettingsSchema, column: string): object {
  const { settings, problems, brokenRules } = schema.readColumn(column);
  const unreadable = new Set([...problems.map(({ name }) => name), ...brokenRules].filter(Boolean));
  return { settings, ...(unreadable.size > 0 && { unreadable_settings: [...unreadable] }) };
}

/** Names the access rules that 0.8 or earlier has stored without a value. They count as unset. */
function printEmptyRules(schema: SettingsSchema, column: string): object {
  const stored = column.includes(":null") ? parseObject(column) : null;
  const names = Object.keys(stored ?? {}).filter(
    (name) => stored?.[name] === null && schema.isAccessRule(name),
  );
  return names.length === 0 ? {} : { empty_rules: names };
}

/** Converts a stored check to its API form. This is the inverse of `toCheck`. */
export function printCheck({ service, name, status, definition }: CheckDocument): unknown {
  if (definition === undefined) return { service, name, status };
  const { type, port, tls, method, path, headers, grpcService } = definition;
  return {
    service,
    name,
    status,
    type,
    ...(port === null ? {} : { port }),
    ...(tls === null ? {} : { tls }),
    ...(type === "http" ? { method, path, headers } : {}),
    ...(type === "grpc" ? { grpc_service: grpcService } : {}),
    interval: printDuration(definition.intervalMs),
    timeout: printDuration(definition.timeoutMs),
    grace_period: printDuration(definition.graceMs),
    success_threshold: definition.successes,
    failure_threshold: definition.failures,
  };
}

const TO_JSON: {
  readonly [Kind in ObjectKind]: (stored: StoredObject<Kind>, schema: SettingsSchema) => unknown;
} = {
  nodes: (node) => ({
    id: node.id,
    actor: node.actorId,
    region: node.region,
    kind: node.kind,
    latitude: node.latitude,
    longitude: node.longitude,
    address: node.address,
    updated_at: node.updatedAtMs,
  }),
  apps: (app, schema) => ({
    id: app.id,
    name: app.name,
    default_service: app.defaultService ?? null,
    ...printSettings(schema, app.settings ?? ""),
    ...printEmptyRules(schema, app.settings ?? ""),
    node: app.nodeId,
    updated_at: app.updatedAtMs,
  }),
  hostnames: (one) => ({
    id: one.id,
    app: one.appId,
    ...printTarget(one),
    ...(one.tls === undefined ? {} : { tls: one.tls }),
    node: one.nodeId,
    updated_at: one.updatedAtMs,
  }),
  machines: (machine) => ({
    id: machine.id,
    app: machine.appId,
    node: machine.nodeId,
    region: machine.region,
    state: machine.state,
    ...(machine.version === undefined ? {} : { version: machine.version }),
    services: machine.services.map((service) => ({
      name: service.name,
      address: service.address,
      ...(service.resolvedAddress === undefined
        ? {}
        : { resolved_address: service.resolvedAddress }),
      ...(service.via === undefined ? {} : { via: service.via }),
      protocol: service.protocol,
      ...(service.connectAs === undefined ? {} : { connect_as: service.connectAs }),
      soft_limit: service.softLimit,
      hard_limit: service.hardLimit,
    })),
    checks: machine.checks.map(printCheck),
    ...(machine.cordonedAtMs === undefined ? {} : { cordoned_at: machine.cordonedAtMs }),
    updated_at: machine.updatedAtMs,
  }),
};
