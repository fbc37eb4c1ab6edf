/**
 * Reads and writes the source's objects in the replica. It runs on the replica's thread.
 *
 * The objects pass from one host to the next with the Lease, so a host's own records cannot show
 * which are the source's. Their IDs do: apps and machines start with `k8s:`, and hostnames belong
 * to such an app. A certificate's record names the region in `importedBy`.
 */
import { hash } from "node:crypto";
import { isFromKubernetes, KUBERNETES_PREFIX } from "#model/rows/kubernetes-ids.ts";
import type { CertificateStore } from "../../../certificates/certificate-store.ts";
import type { TlsCertificate } from "../../../sockets/types.ts";
import type { ObjectBackend } from "../../apps/objects/object-backend.ts";
import { EdgeWatch } from "../../deploys/edge-watch.ts";
import type { Declaration, DeclaredKind } from "../source-update.ts";
import { CONFIRMATION_MS } from "./core/backends.ts";
import { certificateNamesFor } from "./core/hostnames.ts";
import type {
  AppDocument,
  HostnameDocument,
  MachineDocument,
  StoredObject,
} from "#replica/store/write/objects.ts";

interface ObjectStoreOptions {
  readonly backend: Pick<ObjectBackend, "get" | "list" | "put" | "remove" | "awaitEdges">;
  readonly certificates: Pick<
    CertificateStore,
    | "get"
    | "putCertificate"
    | "removeCertificate"
    | "listImported"
    | "adopt"
    | "isImportedBy"
    | "withdraw"
  >;
  /** Without an edge key, a host can neither store nor remove certificates. */
  readonly hasEdgeKey: boolean;
  readonly hasOtherRegions: () => Promise<boolean>;
  /** Returns whether another region has machines of an app. */
  readonly runsElsewhere: (appId: string) => Promise<boolean>;
  readonly node: string;
  readonly region: string;
}

export interface ListedObject {
  readonly id: string;
  readonly fingerprint: string;
  /** The node that owns the object, or null if this host does. */
  readonly otherOwner: string | null;
  /** The name of an app. */
  readonly name: string | undefined;
  /** The app of a machine or hostname. */
  readonly appId: string | undefined;
}

export type ObjectStore = ReturnType<typeof createObjectStore>;

export function createObjectStore(options: ObjectStoreOptions) {
  const { backend, runsElsewhere, node, region } = options;
  /** Returns whether an object's owner is a host of this region, or one that no longer exists. */
  const isOfRegion = async ({ nodeId }: StoredObject): Promise<boolean> =>
    nodeId === node || ((await backend.get("nodes", nodeId))?.region ?? region) === region;
  const conditionsFor = (stored: StoredObject | null) =>
    stored === null || stored.nodeId === node ? {} : { takeOverFrom: stored.nodeId };
  return {
    runsElsewhere,
    ...certificateMethodsOf(options),

    /** Returns whether the live edges have confirmed in time that they can route to a machine. */
    async awaitRouted(id: string): Promise<boolean> {
      const watch = new EdgeWatch(
        backend,
        { id, goal: "routed" },
        AbortSignal.timeout(CONFIRMATION_MS),
      );
      await watch.finished;
      return watch.facts?.reason === null;
    },

    /** Returns the source's objects among one page, and the `after` of the next page or null. */
    async list(
      kind: DeclaredKind,
      after: string,
    ): Promise<{ objects: ListedObject[]; next: string | null }> {
      const start = kind === "hostnames" ? after : after || KUBERNETES_PREFIX;
      const page = await backend.list(kind, { after: start, limit: PAGE_SIZE });
      const objects = page.filter(isFromKubernetes).map((stored) => ({
        id: stored.id,
        fingerprint: fingerprintOf(kind, stored),
        otherOwner: stored.nodeId === node ? null : stored.nodeId,
        name: (stored as Partial<AppDocument>).name,
        appId: (stored as Partial<HostnameDocument>).appId,
      }));
      const hasMore =
        page.length === PAGE_SIZE && (kind === "hostnames" || objects.length === PAGE_SIZE);
      return { objects, next: hasMore ? (page.at(-1)?.id ?? null) : null };
    },

    /** Writes an object, and takes it over from the previous holder of the Lease. */
    async put({ kind, document }: Pick<Declaration, "kind" | "document">): Promise<void> {
      const stored = await backend.get(kind, document.id);
      assertManaged(stored);
      if (stored !== null && !(await isOfRegion(stored))) {
        const fix = "give each Kubernetes cluster its own Patina cluster";
        throw new Error(`node ${stored.nodeId} in another region has published it; ${fix}`);
      }
      await backend.put(kind, document, conditionsFor(stored));
    },

    async remove(kind: DeclaredKind, id: string): Promise<void> {
      const stored = await backend.get(kind, id);
      if (stored !== null && isFromKubernetes(stored) && (await isOfRegion(stored)))
        await backend.remove(kind, id, conditionsFor(stored));
    },
  };
}

function certificateMethodsOf(options: ObjectStoreOptions) {
  const { backend, certificates, hasEdgeKey, hasOtherRegions, region } = options;
  const importedBy = `${KUBERNETES_PREFIX}${region}`;
  return {
    /** Returns the names whose certificates may be from this cluster. */
    async listCertificates(): Promise<string[]> {
      return hasEdgeKey ? await certificates.listImported(importedBy) : [];
    },

    /**
     * Stores a certificate, unless the stored one was issued at or after `keepsFromMs`. Certificates
     * replicate to all regions, so two clusters with different ones would keep replacing each other's.
     */
    async putCertificate(
      name: string,
      certificate: TlsCertificate,
      keepsFromMs: number,
    ): Promise<void> {
      assertManaged(await backend.get("hostnames", name));
      const { uploaded } = await certificates.get(name);
      const isOwn = uploaded?.importedBy === importedBy;
      certificates.adopt(importedBy, { hostname: name, uploaded }, certificate);
      // The cluster's own certificate also gives way to an earlier one, as after a rollback.
      const isRolledBack = isOwn && uploaded.notBeforeMs > keepsFromMs;
      const isVacant = uploaded === null || uploaded.isWithdrawn === true;
      if (isVacant || uploaded.notBeforeMs < keepsFromMs || isRolledBack)
        await certificates.putCertificate(name, "uploaded", certificate, { importedBy });
    },

    /**
     * Removes a certificate that is from this cluster. Another region may have the same Secret, so unless a
     * wildcard certificate replaces it, it is only withdrawn at first. Each audit calls this again.
     */
    async removeCertificate(name: string): Promise<void> {
      if (!certificates.isImportedBy(importedBy, await certificates.get(name))) return;
      const [, wildcard] = certificateNamesFor(name);
      const wider = wildcard === undefined ? null : (await certificates.get(wildcard)).uploaded;
      const isReplaced = wider !== null && wider.notAfterMs > Date.now();
      if (isReplaced || !(await hasOtherRegions()))
        await certificates.removeCertificate(name, "uploaded");
      else await certificates.withdraw(importedBy, name, Date.now() - WITHDRAWN_MS);
    },
  };
}

function assertManaged(stored: StoredObject | null): void {
  if (stored === null || isFromKubernetes(stored)) return;
  const { appId } = stored as HostnameDocument;
  throw new Error(`the hostname belongs to the app ${appId}, ${FOREIGN_APP}`);
}

/** Ends the error for a hostname that has been published another way. */
export const FOREIGN_APP = "which is not from Kubernetes";

/** Returns a hash of the fields that the source sets, which is equal for a declared and a stored object. */
export function fingerprintOf(kind: DeclaredKind, document: Declaration["document"]): string {
  const { name, settings } = document as AppDocument;
  const { appId, region, state, services } = document as MachineDocument;
  let fields: unknown[] = [appId, (document as HostnameDocument).service ?? null];
  if (kind === "apps") fields = [name, settings];
  if (kind === "machines")
    fields = [appId, region, state, services.map((one) => [one.name, one.address, one.protocol])];
  return hash("sha256", JSON.stringify(fields), "base64");
}

/** Time for another region to take over a withdrawn certificate. Its audit runs every minute. */
export const WITHDRAWN_MS = 600_000;
/** A page is short enough not to delay the writes that wait for it. */
const PAGE_SIZE = 100;
