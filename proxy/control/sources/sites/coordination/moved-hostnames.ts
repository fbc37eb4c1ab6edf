/**
 * Takes over the hostnames that the operator has moved from a shared site to another site on this host. A new
 * first hostname is such a move, because it changes the ID of the site's app.
 */
import { errorCode, errorText } from "#base/errors.ts";
import { siteRecordId } from "#model/rows/site-records.ts";
import { DIGEST_PENDING, hasDigest } from "../../../apps/objects/claim-digests.ts";
import { objectKey } from "../../../apps/objects/object-key.ts";
import type { Publisher } from "../../../apps/objects/publisher.ts";
import type { Wanted } from "../../source-update.ts";
import type { SiteState } from "./site-states.ts";

export class MovedHostnames {
  readonly #publisher: Publisher;
  /** The former app of each moved hostname, and the hosts that declare the hostname in that site. */
  readonly #moves = new Map<string, { readonly appId: string; readonly hosts: string[] }>();

  constructor(publisher: Publisher) {
    this.#publisher = publisher;
  }

  /** Compares this host's record of a site with its files. Call it before the record is updated. */
  detect(appId: string, { records }: SiteState, wanted: ReadonlyMap<string, Wanted>): void {
    const { nodeId, origins } = this.#publisher;
    // After a restore or a rollback the claim has no digest, and the files may be older than the record.
    if (!hasDigest(origins.get(objectKey("apps", siteRecordId(appId, nodeId)))?.claim)) return;
    for (const id of records.find(({ host }) => host === nodeId)?.hostnames ?? []) {
      if ((wanted.get(objectKey("hostnames", id))?.site ?? appId) === appId) continue;
      const hosts = records.filter((one) => one.hostnames.includes(id)).map(({ host }) => host);
      this.#moves.set(id, { appId, hosts });
    }
  }

  /**
   * Call it after the records are updated, because the former site's owner takes back a hostname that this
   * host's record lists. Returns the problems, and never rejects.
   */
  async takeOver(wanted: ReadonlyMap<string, Wanted>): Promise<string[]> {
    const { backend, nodeId } = this.#publisher;
    const problems: string[] = [];
    for (const [id, { appId, hosts }] of this.#moves) {
      const declared = wanted.get(objectKey("hostnames", id));
      try {
        const stored = declared ? await backend.get("hostnames", id) : null;
        if (stored?.appId === appId && stored.nodeId !== nodeId && hosts.includes(stored.nodeId)) {
          const action = { kind: "takeOver", objectKind: "hostnames", id } as const;
          await backend.act(action, { takeOverFrom: stored.nodeId });
          const claim = { source: "files", unit: declared?.unit ?? "", digest: DIGEST_PENDING };
          await this.#publisher.saveOrigin({ kind: "hostnames", id, claim, names: [] });
        }
        this.#moves.delete(id);
      } catch (error) {
        // The owner rule has rejected the move. The reconciler keeps reporting the conflict.
        if (errorCode(error) === "STORE_OWNER") this.#moves.delete(id);
        problems.push(`${declared?.unit}: ${id} stays in the site ${appId}: ${errorText(error)}`);
      }
    }
    return problems;
  }
}
