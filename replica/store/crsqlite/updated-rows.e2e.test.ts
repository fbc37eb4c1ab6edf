import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";
import { readSchemaFolder } from "../../database/schema-folder.ts";
import { actor, pick, serve, StoreFolder, TS } from "../store-fixture.ts";
import type { Store } from "../store.ts";
import { UpdatedRows } from "./updated-rows.ts";

test.each([1, 2, 3])(
  "object writes produce the same changes whether or not their rows are read back (seed %i)",
  (seed) => {
    const folder = new StoreFolder();
    const read = vi.spyOn(UpdatedRows.prototype, "read");
    onTestFinished(() => {
      read.mockRestore();
      folder.remove();
    });
    const schemaFiles = readSchemaFolder(join(import.meta.dirname, "../../schema"));
    const options = { schemaFiles, actorId: actor(1), nodeId: "node" };
    const direct = folder.open("direct", options);
    const plain = folder.open("plain", { ...options, writesRowsDirectly: false });
    const prng = createPrng(seed);
    for (let round = 0; round < 150; round++) {
      const writes = Array.from({ length: 1 + prng.below(4) }, () => randomWrite(prng));
      expect(runAll(direct, writes)).toEqual(runAll(plain, writes));
    }
    const versions = { start: 1, end: plain.ledger.bookkeeping.head(actor(1)) };
    expect(serve(direct, actor(1), versions)).toEqual(serve(plain, actor(1), versions));
    expect(read.mock.results.filter(({ value }) => value !== null).length).toBeGreaterThan(80);
  },
);

type Write = (store: Store) => unknown;

/** Most writes only update rows. Some also insert or delete one, or have a value that SQLite converts. */
function randomWrite(prng: Prng): Write {
  const id = pick(prng, ["m1", "m2"]);
  const region = pick(prng, ["ams", "ams", "ams", "köln", "a\0b", "007", "\ud800"]);
  const kind = prng.below(12);
  if (kind === 0) return (store) => store.deleteObject("machines", id, TS);
  if (kind === 1) {
    const place = { region, latitude: pick(prng, [null, -0, 5, 1.5]), longitude: null };
    const node = { id: "node", actorId: actor(1), kind: "worker", address: "", ...place };
    return (store) => store.putObject("nodes", node, TS);
  }
  const services = (prng.below(8) === 0 ? ["web"] : ["web", "admin"]).map((name) => {
    const address = `192.0.2.1:${80 + prng.below(2)}`;
    return { name, address, protocol: "http", softLimit: prng.below(2), hardLimit: 0 };
  });
  const checks = [{ service: "web", name: "up", status: pick(prng, ["passing", "critical"]) }];
  const machine = { id, appId: "app", region, state: "started", services, checks };
  return (store) => store.putObject("machines", machine, TS);
}

function runAll(store: Store, writes: readonly Write[]): unknown[] {
  const results: unknown[] = [];
  while (results.length < writes.length) {
    const rest = writes.slice(results.length).map((write) => () => write(store));
    for (const outcome of store.writeBatch(rest, Infinity)) {
      if (!outcome.ok) throw outcome.error;
      results.push(outcome.value);
    }
  }
  return results;
}
