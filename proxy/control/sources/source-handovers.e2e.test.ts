/** Tests which obsolete machines get a handover, with a real store. The machines' checks have reported statuses. */
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { PublishingFixture } from "../apps/objects/publishing-fixture.ts";
import { digestOf } from "./document-digest.ts";
import type { SourceName } from "./source-update.ts";

const POLL = { timeout: 60_000 };
let host: PublishingFixture;

beforeEach(async () => void (host = await PublishingFixture.start()));
afterEach(() => host[Symbol.asyncDispose]());

test.each(["files", "consul"] as const)(
  "a machine from %s serves until its replacement is healthy and the edges have it",
  async (name) => {
    const declare = source(name);
    const edges = vi.spyOn(host.publisher.backend, "awaitEdges");
    edges.mockResolvedValue({ isDrained: false, edges: [] });
    await declare(machine(1));
    expect(await declare(machine(2, "critical"))).toEqual(["m1", "m2"]);
    await declare(machine(2));
    await vi.waitUntil(() => edges.mock.calls.length > 1, POLL);
    expect(await host.machine("m1")).toEqual(
      expect.not.objectContaining({ cordonedAtMs: expect.anything() }),
    );
    expect(await host.ids()).toEqual(["m1", "m2"]);
    edges.mockRestore();
    await expect.poll(() => host.ids(), POLL).toEqual(["m2"]);
  },
);

test("a machine from Consul leaves after a minute without a healthy replacement", async () => {
  const declare = source("consul");
  await declare(machine(1));
  expect(await declare(machine(2, "critical"))).toEqual(["m1", "m2"]);
  const nowMs = performance.now.bind(performance);
  const clock = vi.spyOn(performance, "now").mockImplementation(() => nowMs() + 60_000);
  onTestFinished(() => clock.mockRestore());
  await expect.poll(() => host.ids(), POLL).toEqual(["m2"]);
});

test("a machine from Consul waits neither for a new one nor for a lagging edge if an earlier one serves", async () => {
  const declare = source("consul");
  vi.spyOn(host.publisher.backend, "awaitEdges").mockResolvedValue({ isDrained: false, edges: [] });
  await declare(machine(1), machine(2));
  await declare(machine(2), machine(3, "critical"));
  await expect.poll(() => host.machine("m1"), { timeout: 20_000 }).toHaveProperty("cordonedAtMs");
});

const BANK = { appId: "bank" };
test.each<[string, MachineDocument, MachineDocument[]]>([
  ["is not replaced", machine(1), []],
  ["is failing", machine(1, "critical"), [machine(2, "critical")]],
  ["is replaced by a stopped one", machine(1), [machine(2, "critical", { state: "stopped" })]],
  ["is followed by another app's", machine(1), [machine(2, "critical", BANK)]],
  [
    "has lost its address to another app",
    machine(1),
    [machine(2, "critical"), machine(3, "passing", { ...BANK, services: machine(1).services })],
  ],
])("a machine that %s is removed immediately", async (_name, old, added) => {
  const declare = source("files");
  await declare(old, machine(9, "critical"));
  expect(await declare(machine(9, "critical"), ...added)).not.toContain("m1");
});

/** Returns a function that replaces the source's machines, and returns the published IDs after that pass. */
function source(name: SourceName) {
  const reconciler = host.reconciler(name);
  return async (...machines: MachineDocument[]): Promise<string[]> => {
    const declared = machines.map(
      (document) => ({ kind: "machines", document, digest: digestOf(document) }) as const,
    );
    await reconciler.update({
      units: ["unit"],
      changed: new Map([["unit", declared]]),
      problems: [],
      warnings: [],
    });
    return await host.ids();
  };
}

function machine(number: number, status = "passing", fields = {}): MachineDocument {
  const address = `192.0.2.${number}:80`;
  const services = [{ name: "web", address, protocol: "http", softLimit: 0, hardLimit: 0 }];
  const checks = [{ service: "web", name: "up", status }];
  return {
    id: `m${number}`,
    appId: "shop",
    region: "",
    state: "started",
    services,
    checks,
    ...fields,
  };
}
