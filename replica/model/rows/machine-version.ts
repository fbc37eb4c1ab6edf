/**
 * A machine's version is stored as the `status` of a row in `checks`. A new column would be written
 * for every machine, and Corrosion nodes without that column would reject those changes. The row
 * refers to a service name that no service has, so it does not affect the machine's health on any
 * edge.
 */

export const VERSION_ROW = { service: "@label", name: "version" } as const;

export function isVersionRow(row: { readonly service: string; readonly name: string }): boolean {
  return row.service === VERSION_ROW.service && row.name === VERSION_ROW.name;
}
