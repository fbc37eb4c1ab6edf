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
import { LONG_ROW_PREFIX } from "../settings/long-settings.ts";
import { API_ADDRESS, DASHBOARD_ADDRESS } from "./dashboard-address.ts";
import { KUBERNETES_PREFIX } from "./kubernetes-ids.ts";

export const CORDON_CHECK = { service: "", name: "patina/cordon" } as const;

/**
 * Marks a cordon that an app token has set, and may therefore remove. Like a machine's version, the row
 * refers to a service that cannot exist, so it does not affect the machine's health.
 */
export const TOKEN_CORDON_CHECK = { service: "@label", name: CORDON_CHECK.name } as const;

/** Marks a cordon that only the drain of the machine's host holds, and that therefore ends with the drain. */
export const DRAIN_CORDON_CHECK = { service: "@label", name: "patina/drain" } as const;

/** Returns whether a check is a cordon or one of its marks. */
export function isCordonCheck(check: { readonly service: string; readonly name: string }): boolean {
  return ROWS.some(({ service, name }) => check.name === name && check.service === service);
}

/** Returns the ID of the empty row of `apps` that a host has while it is drained. */
export function hostDrainRowId(host: string): string {
  return `${LONG_ROW_PREFIX}@drain/${host}`;
}

/**
 * An SQL condition for whether a host's drain covers the machine `m`. The machines of Kubernetes do not run on the
 * host that publishes them. The dashboard and the API must stay reachable, because they end the drain.
 */
export const IS_DRAINABLE = `m.id NOT GLOB '${KUBERNETES_PREFIX}*' AND NOT EXISTS (
  SELECT 1 FROM patina_services WHERE machine_id = m.id
    AND (address GLOB '${API_ADDRESS}*' OR address GLOB '${DASHBOARD_ADDRESS}*'))`;

const ROWS = [CORDON_CHECK, TOKEN_CORDON_CHECK, DRAIN_CORDON_CHECK];
