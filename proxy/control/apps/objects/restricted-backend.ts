/**
 * Adapts the object backend of a restricted host, whose database reaches the cluster only through
 * the uplink.
 */
import { PatinaError } from "#base/errors.ts";
import type { MachineDocument, ObjectKind } from "#replica/store/write/objects.ts";
import { REMOVED_TEXT } from "../../../removals/own-removal.ts";
import type { ObjectBackend, ObjectWriteResult } from "./object-backend.ts";
import type { MachineUplink } from "./host-roles.ts";

export function machinesOnlyError(): PatinaError {
  const text = "a restricted host publishes only machines; use an edge or another member for this";
  return new PatinaError("UPLINK_MACHINES_ONLY", text);
}

/**
 * Rejects writes of other objects, which would have no effect. Objects from before the host became
 * restricted can still be deleted.
 */
export function restrictToMachines(backend: ObjectBackend, uplink: MachineUplink): ObjectBackend {
  const deny = (): Promise<never> => Promise.reject(machinesOnlyError());
  const exists = async (kind: ObjectKind, id: string) => (await backend.get(kind, id)) !== null;
  return {
    ...backend,
    put: (kind, ...rest) => (kind === "machines" ? backend.put(kind, ...rest) : deny()),
    patchApp: deny,
    remove: async (kind, id, ...rest) =>
      kind === "machines" || (await exists(kind, id))
        ? await backend.remove(kind, id, ...rest)
        : await deny(),
    act: (action, ...rest) =>
      action.kind === "cordon" || action.kind === "drainHost" || action.kind === "sweepGuards"
        ? backend.act(action, ...rest)
        : deny(),
    awaitEdges: (...args) => uplink.drain(...args),
  };
}

/**
 * Makes each write of a machine wait for the member's result. A rejected put, and any write on a
 * removed host, fails with `UPLINK_REJECTED`.
 */
export function awaitMember(backend: ObjectBackend, uplink: MachineUplink): ObjectBackend {
  const confirmed = async (id: string, written: ObjectWriteResult): Promise<ObjectWriteResult> => {
    const reason = written.existed ? await uplink.confirm(id) : null;
    if (reason === null) return written;
    if (uplink.status.isRemoved)
      throw new PatinaError("UPLINK_REJECTED", `the change is not published: ${REMOVED_TEXT}`);
    return {
      ...written,
      warnings: [`the change is stored on this host, but not yet published: ${reason}`],
    };
  };
  return {
    ...backend,
    async put(kind, document, conditions) {
      const stored = await backend.put(kind, document, conditions);
      if (conditions?.dryRun) return { ...stored, warnings: [GRANT_UNCHECKED] };
      const written = await confirmed(document.id, stored);
      const problem = written.warnings === undefined ? uplink.rejectionOf(document.id) : undefined;
      if (problem === undefined) {
        const { region } = document as MachineDocument;
        const actual = uplink.identity?.region;
        if (region === "" || region.toLowerCase() === actual) return written;
        const warning = `region: ignored, because a restricted host's machines are in its own region, ${actual}`;
        return { ...written, warnings: [...(written.warnings ?? []), warning] };
      }
      const text = `${problem}; the machine ${document.id} stays stored on this host, and is published once it is allowed`;
      throw new PatinaError("UPLINK_REJECTED", text);
    },
    async remove(kind, id, conditions) {
      const written = await backend.remove(kind, id, conditions);
      return kind === "machines" && !conditions?.dryRun ? await confirmed(id, written) : written;
    },
    async act(action, ...rest) {
      const written = await backend.act(action, ...rest);
      return action.kind === "cordon" ? await confirmed(action.id, written) : written;
    },
  };
}

const GRANT_UNCHECKED =
  "services: a member checks this host's grant only when the machine is published";
