/** Raises a condition for each host of the regional cluster that is down. */
import { clearCondition, raiseCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import type { HostView } from "../../../../routing/table/table-inspector.ts";
import type { PatinaConfig } from "../../../config/config.ts";

export class DownHosts {
  readonly #log: Logger;
  #codeByHost = new Map<string, "host-down" | "idle-host-down">();

  constructor(log: Logger) {
    this.#log = log;
  }

  update(down: readonly Pick<HostView, "id" | "kind" | "hasMachines">[]): void {
    const before = this.#codeByHost;
    this.#codeByHost = new Map();
    for (const { id: host, kind, hasMachines } of down) {
      const isIdle = kind !== "edge" && !hasMachines;
      const code = isIdle ? "idle-host-down" : "host-down";
      this.#codeByHost.set(host, code);
      if (before.get(host) === code) continue;
      const text = `The ${kind === "edge" ? "edge" : "worker host"} ${host} is down${isIdle ? ", and has no machines" : ""}.`;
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
