/**
 * Maintains the machines of containers whose labels cannot be read. Such a machine follows its container's
 * health, and goes out of service once the container no longer has its address. The machine itself, its
 * state, its cordon and its app's hostnames otherwise stay, so that a restored backup keeps its rows.
 */
import { errorText } from "#base/errors.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { DIGEST_INTERIM } from "../../apps/objects/claim-digests.ts";
import type { Publisher } from "../../apps/objects/publisher.ts";
import type { SourceState } from "../source-policy.ts";
import type { UnitAddress } from "../source-update.ts";

/** Returns a problem for each machine that could not be updated. The next pass tries again. */
export async function updateUnreadMachines(
  publisher: Publisher,
  { addresses }: SourceState,
): Promise<string[]> {
  if (addresses.size === 0) return [];
  const problems: string[] = [];
  for (const { kind, id, claim } of Array.from(publisher.origins.values())) {
    if (kind !== "machines" || claim?.source !== "docker" || !addresses.has(claim.unit)) continue;
    try {
      const stored = await publisher.backend.get(kind, id);
      if (stored === null) continue;
      const { nodeId: _node, updatedAtMs: _updated, cordonedAtMs: _cordoned, ...machine } = stored;
      const next = update(machine, addresses.get(claim.unit) ?? null);
      // Without a digest, the machine is written again as soon as the labels can be read.
      if (next !== null)
        await publisher.putClaimed(kind, next, { ...claim, digest: DIGEST_INTERIM });
    } catch (error) {
      problems.push(`machines/${id} was not updated: ${errorText(error)}`);
    }
  }
  return problems;
}

/** Returns null if the machine is up to date, or has already lost its services. */
function update(machine: MachineDocument, current: UnitAddress | null): MachineDocument | null {
  if (machine.services.length === 0) return null;
  if (current === null || machine.services.some(({ address }) => address !== current.address))
    return { ...machine, state: "stopping", services: [], checks: [] };
  const outdated = machine.checks.find(
    ({ name, status }) => name === "docker" && status !== current.status,
  );
  if (outdated === undefined) return null;
  const checks = machine.checks.map((check) =>
    check === outdated ? { ...check, status: current.status } : check,
  );
  return { ...machine, checks };
}
