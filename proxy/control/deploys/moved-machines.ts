/**
 * Makes a change of a site's first hostname an ordinary handover. Such a change moves the hostnames to a new app,
 * so the old backends are copied into that app, where they can return to service like any replaced machine.
 */
import { hash } from "node:crypto";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import type { Claim } from "#replica/store/write/origins.ts";
import { authAppOf } from "../apps/objects/auth-app.ts";
import { settingsOf } from "../apps/objects/documents/service-use.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import { addressOf, isServing, type Machine } from "./machine-health.ts";

interface Move {
  /** The ID of the new app. */
  readonly appId: string;
  /** The machines that replace the original. */
  readonly next: readonly MachineDocument[];
  /** Whether those machines serve already. Otherwise the copy does, until its handover cordons it. */
  readonly isCordoned: boolean;
  readonly claim?: Claim;
}

/**
 * Publishes the copy of a machine, unless it exists, and returns its ID. Returns null if the machine is not
 * replaced, or cannot serve the new app, because that has a weaker access rule or another origin's `Host`.
 * Rejects if the store fails.
 */
export async function copyToApp(
  publisher: Publisher,
  original: Machine,
  { appId, next, isCordoned, claim }: Move,
): Promise<string | null> {
  const { backend, cordons } = publisher;
  const name = original.services[0]?.name ?? "";
  const successors = next.filter((one) => one.appId === appId && one.services[0]?.name === name);
  const isKept = successors.some((one) => addressOf(one) === addressOf(original));
  if (successors.length === 0 || isKept || !isServing(original, name)) return null;
  const from = await backend.get("apps", original.appId);
  const to = await backend.get("apps", appId);
  // An app's access rules must precede its machines.
  if (to === null) return null;
  const settings = from?.settings?.replaceAll(`"${authAppOf(from.id)}"`, `"${authAppOf(to.id)}"`);
  if (publisher.compareProtection(to.id, settings, to.settings).weakened.length > 0) return null;
  const [before, after] = [from, to].map((app) => app && settingsOf(app)["upstream_host"]);
  if (original.services[0]?.serverName && before !== after) return null;
  const suffix = hash("sha256", `${original.id} ${to.id}`).slice(0, 8);
  const id = `${original.id.slice(0, ID_PREFIX_MAX)}:${suffix}`;
  if ((await backend.get("machines", id)) !== null) return id;
  const { region, state, version, checks } = original;
  const services = original.services.map(
    ({ via: _via, resolvedAddress: _resolved, ...service }) => service,
  );
  const copy = { id, appId, region, state, services, checks, ...(version && { version }) };
  await (claim ? publisher.putClaimed("machines", copy, claim) : backend.put("machines", copy));
  if (isCordoned) {
    const record = { order: 1, successors: successors.map((one) => one.id), original: original.id };
    await cordons.cordonForHandover(backend, id, record);
  }
  return id;
}

/** Leaves room for the suffix within the 128 characters of an ID. */
const ID_PREFIX_MAX = 119;
