/**
 * Stores the fields of a service for which `services` has no column. Each is the `status` of a row in
 * `checks`, for the same reasons as a machine's version (see `machine-version.ts`). The row's `service`
 * identifies the field, and its `name` is the name of the service.
 */

/** The row has the DNS name under which a TLS service was published. */
export const SERVER_NAME_SERVICE = "@tls";
/** The row has the service's `connect_as`. See `source-address.ts`. */
export const CONNECT_AS_SERVICE = "@connect";

interface Service {
  readonly name: string;
  readonly serverName?: string;
  readonly connectAs?: string;
}

type Check = Readonly<Record<"service" | "name" | "status", string>>;

export function isAttributeRow({ service }: { readonly service: string }): boolean {
  return FIELD_BY_SERVICE.has(service);
}

/** Returns the rows of `checks` that store these fields for a machine's services. */
export function attributeRows(services: readonly Service[]): Check[] {
  const rows: Check[] = [];
  for (const one of services) {
    for (const [service, field] of FIELD_BY_SERVICE) {
      const status = one[field];
      if (status !== undefined) rows.push({ service, name: one.name, status });
    }
  }
  return rows;
}

/** Reverses `attributeRows`. `checks` may include a machine's other rows. */
export function withAttributes<One extends Service>(
  services: readonly One[],
  checks: readonly Check[],
): One[] {
  const rows = checks.filter(isAttributeRow);
  return services.map((service) => {
    const own = rows.filter(({ name }) => name === service.name);
    if (own.length === 0) return service;
    const fields = own.map((row) => [FIELD_BY_SERVICE.get(row.service), row.status]);
    return { ...service, ...Object.fromEntries(fields) };
  });
}

const FIELD_BY_SERVICE = new Map<string, "serverName" | "connectAs">([
  [SERVER_NAME_SERVICE, "serverName"],
  [CONNECT_AS_SERVICE, "connectAs"],
]);
