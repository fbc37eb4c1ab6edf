/** Runs audits with their production times, in a cluster that does not collect tombstones. */
import { expect, test } from "vitest";
import { CollectingCluster, insert, update } from "./cluster-fixture.ts";
import { modelDisks } from "./disks-fixture.ts";

const MINUTE_MS = 60_000;

test("under constant writes, loss and a member like Corrosion, only a reused version number is reported, within ten minutes", async () => {
  const disks = modelDisks();
  const cluster = new CollectingCluster(disks);
  const options = { retentionMs: 0, ignoresAudits: true };
  const [writer, one, other] = [cluster.add(options), cluster.add(options), cluster.add(options)];
  cluster.add({ isLegacy: true });
  const unresolved = () => [writer, one, other].map(({ status }) => status.unresolvedRows);
  let writes = 0;
  const run = (minutes: number): void => {
    for (let ranMs = 0; ranMs < minutes * MINUTE_MS; ranMs += 2_000) {
      writes += 1;
      [writer, one][writes % 2]?.submit([insert(`hot${writes % 7}`, { a: `${writes}`, b: "" })]);
      cluster.run(2_000);
    }
  };
  cluster.network.faults = { ...cluster.network.faults, uniLoss: 0.3, streamBreak: 0.01 };
  other.write(insert("route"));
  run(5);
  expect(cluster.hosts.flatMap(({ events }) => events)).toEqual([]);

  // This driver does not detect old copies, so the second write gets the number of the first.
  const restore = other.disk.backUp();
  other.write(update("route", { a: "first" }));
  cluster.until("the write has spread", () => one.disk.rows().get("route") === "first,1");
  other.stop();
  other.replace(await restore(other.disk.open().actorId));
  other.disk.open().settleOwnVersions(1);
  other.disk.transact([update("route", { a: "second" })], 1n);
  other.start();
  for (let minutes = 0; minutes < 10 && other.status.unresolved === 0; minutes += 1) run(1);
  expect(unresolved()[2]).toEqual(['t "route"']);

  other.write(update("route", { a: "third" }));
  run(1);
  expect(unresolved()).toEqual([[], [], []]);
});
