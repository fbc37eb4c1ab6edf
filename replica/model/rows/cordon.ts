/**
 * Names the row in `checks` that cordons a machine, which closes it to new requests. A cordon is a
 * failing health check of the whole machine, so edges of every version obey it, and it is
 * independent of the machine's state.
 *
 * The API rejects a slash in a check's name, so no published check can collide with this row.
 *
 * Publishers and autostart would overwrite a `cordoned` state, which would also stop the health
 * checks. Only the machine's owner can cordon it, because edges with the owner rule ignore checks
 * from other hosts.
 */
export const CORDON_CHECK = { service: "", name: "patina/cordon" } as const;

/**
 * Marks a cordon that an app token has set, and may therefore remove. Like a machine's version, the row
 * refers to a service that cannot exist, so it does not affect the machine's health.
 */
export const TOKEN_CORDON_CHECK = { service: "@label", name: CORDON_CHECK.name } as const;

/** Returns whether a check is either of a cordon's rows. */
export function isCordonCheck(check: { readonly service: string; readonly name: string }): boolean {
  if (check.name !== CORDON_CHECK.name) return false;
  return check.service === CORDON_CHECK.service || check.service === TOKEN_CORDON_CHECK.service;
}
