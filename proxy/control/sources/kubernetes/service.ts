/** Publishes the routes of a Kubernetes cluster, if `[sources.kubernetes]` is configured. */
import { splitHostPort } from "#base/net/host-port.ts";
import { CERTIFICATES_SERVICE } from "../../certificates/stored/service.ts";
import { OBJECTS_SERVICE } from "../../apps/objects/service.ts";
import {
  hasOtherRegions,
  PROBLEMS_SERVICE,
  runsElsewhere,
} from "../../monitoring/problems/service.ts";
import type { ControlService } from "../../service.ts";

export const KUBERNETES_SERVICE: ControlService = {
  name: "kubernetes",
  needsOwnName: true,
  async start(context) {
    const { config, mode, cluster, replica, synced, log, metrics, find } = context;
    const onChecked = (): void => context.reportEndpointsChecked?.();
    const { kubernetes, host_address: address } = config.sources;
    const { node, region } = config.replica;
    const objects = find(OBJECTS_SERVICE);
    const board = find(PROBLEMS_SERVICE);
    const certificates = find(CERTIFICATES_SERVICE)?.store;
    if (!kubernetes) return null;
    const { LostPeers } = await import("./lost-peers.ts");
    if (cluster === "global") return new LostPeers(context);
    if (!objects || !board || !certificates) return (onChecked(), null);
    const { KubernetesSource } = await import("./kubernetes-source.ts");
    const { createObjectStore } = await import("./object-store.ts");
    const host = {
      node,
      region,
      address: address ?? splitHostPort(replica.gossipAddress).host,
      // A worker host does not know the edges' config.
      servesHttps: mode !== "edge" || config.proxy.tls.addr !== undefined,
      hasPassthrough: config.proxy.tcp.sni,
      internalZones: config.sources.internal_tls ? config.certificates.internal_zones : undefined,
    };
    const store = createObjectStore({
      backend: objects.publisher.backend,
      certificates,
      hasEdgeKey: config.certificates.edge_key_file !== undefined,
      hasOtherRegions: async () => config.global !== undefined && (await hasOtherRegions(config)),
      runsElsewhere: async (app) =>
        config.global !== undefined && (await runsElsewhere(config, app)),
      node,
      region,
    });
    const lostPeers = new LostPeers(context);
    const source = new KubernetesSource({
      config: kubernetes,
      host,
      store,
      synced,
      isIsolated: () => replica.isIsolated,
      board,
      onChecked,
      onCurrent: (isCurrent) => {
        context.reportOwnRoutes?.(isCurrent);
        if (isCurrent) lostPeers.routesAreCurrent();
      },
      log,
      metrics,
    });
    const stopping = new AbortController();
    const key = kubernetes.ca_secret_name;
    const caDirectory = config.signer?.ca_dir;
    if (key !== undefined && caDirectory !== undefined) {
      const { keepCaSecret } = await import("./ca-secret-keeper.ts");
      void keepCaSecret({ config: kubernetes, key, caDirectory, board, log }, stopping.signal);
    }
    return {
      async stop(options) {
        stopping.abort();
        await source.stop(options);
        lostPeers.stop();
      },
    };
  },
};
