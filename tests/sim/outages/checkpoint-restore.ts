/**
 * A worker host loses its disk, and is restored from an older checkpoint under the same replica ID.
 * If it continued from the checkpoint's last transaction number, its peers would ignore its writes.
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { openTarget } from "#replica/checkpoints/open-target.ts";
import {
  chooseCheckpoint,
  restoreCheckpoint,
  takeCheckpoint,
} from "#replica/checkpoints/checkpoints.ts";
import type { Outage } from "./outage.ts";

export const checkpointRestore: Outage = {
  name: "checkpoint-restore",
  summary: "A host is restored from a checkpoint that lacks its latest writes",
  protection: "recovering the host's own transactions from its peers",
  configure: () => ({}),
  async play(cluster, { isProtected }) {
    const host = cluster.workers[0]!;
    const { path } = host.options.store;
    const { actorId } = host.store;
    const { checkpoints: config } = cluster.edges[0]!.config;
    const target = join(cluster.folder.path, "checkpoints/");
    await takeCheckpoint({ source: path, target, clusterId: 0, config });
    cluster.note(`${host.name} takes a checkpoint, and then publishes an app`);
    host.publishApp("blog");
    await cluster.expect("every edge routes to that app", () => cluster.routesTo("blog"), 2_000);
    // Until then, peers would resend the app's broadcasts to the restarted host.
    await cluster.run(10_000);
    host.stop();
    for (const suffix of ["", "-wal", "-shm", ".run"]) rmSync(path + suffix, { force: true });
    cluster.note(`${host.name} loses its disk`);
    await cluster.run(20_000);
    const location = await openTarget(target, config);
    const place = { target: location.target, name: await chooseCheckpoint(location, 0) };
    const identity = { kind: "given", actorId } as const;
    await restoreCheckpoint({ place, target: path, identity, accept: () => {} });
    location.target.close();
    host.start((store) => {
      if (!isProtected) store.finishVersionRecovery(store.ledger.bookkeeping.head(actorId));
    });
    cluster.note(`${host.name} starts from the checkpoint`);
    const isWritable = (): boolean => !host.store.needsVersionRecovery;
    await cluster.expect("it accepts writes, and publishes another app", isWritable, 15_000);
    host.publishApp("wiki");
    await cluster.expect(
      "every edge routes to both",
      () => cluster.routesTo("blog", "wiki"),
      30_000,
    );
    await cluster.expect("all hosts have the same rows", () => cluster.hasConverged(), 5_000);
  },
};
