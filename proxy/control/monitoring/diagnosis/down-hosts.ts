/** Raises a condition for each host of the regional cluster that is down. */
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import type { HostView } from "#routing/table/table-inspector.ts";
import type { PatinaConfig } from "../../../config/config.ts";

export class DownHosts {
  readonly #log: Logger;
  #codeByHost = new Map<string, "host-down" | "idle-host-down" | "removed-host-remains">();

  constructor(log: Logger) {
    this.#log = log;
  }

  update(
    down: readonly Pick<HostView, "id" | "kind" | "hasMachines">[],
    isRemovedByName: ReadonlyMap<string, boolean> = new Map(),
  ): void {
    const before = this.#codeByHost;
    this.#codeByHost = new Map();
    for (const { id: host, kind, hasMachines } of down) {
      const isIdle = kind !== "edge" && !hasMachines;
      const isRemoved = isRemovedByName.get(host) === true;
      const downCode = isIdle ? "idle-host-down" : "host-down";
      const code = isRemoved ? "removed-host-remains" : downCode;
      this.#codeByHost.set(host, code);
      if (before.get(host) === code) continue;
      const downText = isIdle ? "is down, and has no machines" : "is down";
      const state = isRemoved ? "has been removed, but its objects remain" : downText;
      const text = `The ${kind === "edge" ? "edge" : "worker host"} ${host} ${state}.`;
      raiseCondition(this.#log, code, text, { host });
    }
    for (const [host, code] of before)
      if (this.#codeByHost.get(host) !== code) clearCondition(this.#log, code, host);
  }
}

/** Returns whether this edge's failure detection covers a host. Otherwise its status is unknown. */
export function isTracked(
  { actorId, cluster, isUp }: HostView,
  {
    config,
    replica,
  }: { readonly config: PatinaConfig; readonly replica: { readonly actorId: string } },
): boolean {
  if (isUp || cluster === "global") return true;
  const isMember = config.replica.engine === "patina" && !config.gossip.standalone;
  return isMember && actorId !== "" && actorId !== replica.actorId;
}
