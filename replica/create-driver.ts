/** Creates the driver of a replica's state machine, and connects its events to logs and metrics. */
import type { ReplicaCore } from "./core/replica-core.ts";
import { changesetsOf } from "./core/replica-messages.ts";
import type { CoreOptions } from "./create-core.ts";
import { HostEvents } from "./driver/host-events.ts";
import type { ReplicaMetrics } from "./driver/monitors/replica-metrics.ts";
import { ReplicaDriver } from "./driver/replica-driver.ts";
import { openZstd, urgentColumnsOf } from "./gossip-options.ts";
import type { Snapshots } from "./snapshots/snapshots.ts";
import type { StoreClient } from "./store/thread/store-client.ts";
import type { BiStream, Changeset, ReplicaEvents } from "./types.ts";

export interface DriverOptions extends CoreOptions {
  readonly events: ReplicaEvents;
  /** Time without a response from any peer before isolation is reported. Defaults to one minute. */
  readonly isolationLimitMs?: number;
}

interface DriverParts {
  readonly core: ReplicaCore;
  readonly store: StoreClient;
  readonly metrics: ReplicaMetrics;
  readonly snapshots: () => Snapshots | null;
  readonly onApiStream: (stream: BiStream) => void;
  /** Publishes this host's `nodes` row in the background. */
  readonly publishNode: () => void;
  /** Called just before changesets from other replicas are handled. */
  readonly onChangesets: (changesets: readonly Changeset[]) => void;
}

export function createDriver(options: DriverOptions, parts: DriverParts): ReplicaDriver {
  const { gossip, log, events, perf } = options;
  const { core, store, metrics, snapshots, publishNode, onChangesets } = parts;
  const hosts = new HostEvents({ core, events, log });
  return new ReplicaDriver({
    applyLimitMs: perf.apply_limit_secs * 1000,
    zstd: openZstd(gossip, log),
    urgentColumns: urgentColumnsOf(options),
    core,
    store,
    log,
    onSwimEvent: (event) => hosts.handleSwimEvent(event),
    onCommitLag: (seconds) => metrics.commitLag.observe(seconds),
    onRtt: (address, rttMs) => {
      metrics.rtt.observe(rttMs / 1000);
      hosts.handleRtt(address, rttMs);
    },
    snapshots,
    onApiStream: parts.onApiStream,
    onComplete: () => {
      events.synced();
      publishNode();
    },
    onSettled: (head) => {
      log.info?.(
        "own-versions-settled",
        "this replica has finished checking its peers for local commits that it had lost;" +
          ` writes resume after version ${head}`,
        { head },
      );
      publishNode();
    },
    onIsolation: (state) => events.isolation(state),
    isolationLimitMs: options.isolationLimitMs,
    onInput: (input) => onChangesets(changesetsOf(input, core.quarantine)),
    onStoreFailure: (error) => events.failed(error),
  });
}
