import { expect, test } from "vitest";
import type { MachineDocument, StoredObject } from "../../../replica/store/write/objects.ts";
import { MachineHandover } from "./machine-handover.ts";
import type { SourceName } from "./source-update.ts";

type Stored = StoredObject<"machines">;

function machine(id: string, status = "passing", fields: Partial<Stored> = {}): Stored {
  const services = [{ name: "web", address: id, protocol: "http", softLimit: 0, hardLimit: 0 }];
  const checks = [{ service: "web", name: "up", status }];
  const owner = { nodeId: "here", updatedAtMs: 0 };
  return { id, appId: "shop", region: "", state: "started", services, checks, ...owner, ...fields };
}

/** A source that first declares `old` and `peers`, and then no longer declares `old`. */
async function removing(
  old: Stored,
  { source = "files" as SourceName, peers = [] as Stored[] } = {},
) {
  let [stored, nowMs] = [[old, ...peers], 0];
  const read = async (id: string) => stored.find((one) => one.id === id) ?? null;
  const handover = new MachineHandover({
    source,
    read,
    obstacleOf: () => null,
    nowMs: () => nowMs,
  });
  const facts = { settled: new Set<string>(), switched: new Set<string>() };
  await handover.review(stored, [], facts);
  return async (atMs: number, added: Stored[], unpublished: MachineDocument[] = []) => {
    [stored, nowMs] = [[old, ...peers, ...added], 1 + atMs];
    const { kept, problems } = await handover.review(
      [...peers, ...added, ...unpublished],
      [old.id],
      facts,
    );
    return kept.has(old.id) ? (problems.length > 0 ? "reported" : "kept") : "removed";
  };
}

test.each(["files", "consul"] as const)(
  "a machine from %s stays until its replacement is published, healthy and replicated",
  async (source) => {
    const review = await removing(machine("old"), { source });
    expect(await review(0, [], [machine("new")])).toBe("kept");
    expect(await review(5_000, [machine("new", "critical")])).toBe("kept");
    expect(await review(9_000, [machine("new")])).toBe("kept");
    expect(await review(10_000, [machine("new")])).toBe("removed");
  },
);

test.each([
  ["files", "reported"],
  ["consul", "removed"],
] as const)(
  "after a minute without a healthy replacement, a machine from %s is %s",
  async (source, outcome) => {
    const review = await removing(machine("old"), { source });
    expect(await review(0, [machine("new", "critical")])).toBe("kept");
    expect(await review(60_000, [machine("new", "critical")])).toBe(outcome);
  },
);

test("a machine from a file waits a minute for all replacements, and one from Consul only for the first", async () => {
  const added = [machine("a"), machine("b", "critical")];
  const ofFile = await removing(machine("old"));
  const outcomes = [];
  for (const atMs of [0, 59_000, 60_000, 61_000]) outcomes.push(await ofFile(atMs, added));
  expect(outcomes).toEqual(["kept", "kept", "kept", "removed"]);
  const ofConsul = await removing(machine("old"), { source: "consul", peers: [machine("peer")] });
  expect(await ofConsul(0, added)).toBe("removed");
});

const { services } = machine("old");
test.each<[string, Stored, Stored[]]>([
  ["is not replaced", machine("old"), []],
  ["is cordoned", machine("old", "passing", { cordonedAtMs: 1 }), [machine("new", "critical")]],
  ["is failing", machine("old", "critical"), [machine("new", "critical")]],
  [
    "is replaced by a stopped one",
    machine("old"),
    [machine("new", "critical", { state: "stopped" })],
  ],
  ["is followed by another app's", machine("old"), [machine("new", "critical", { appId: "bank" })]],
  [
    "has lost its address to another app",
    machine("old"),
    [machine("new", "critical"), machine("other", "passing", { appId: "bank", services })],
  ],
])("a machine that %s is removed immediately", async (_name, old, added) => {
  const review = await removing(old, { peers: [machine("peer", "critical")] });
  expect(await review(0, added)).toBe("removed");
});
