/** Counts the work of the reconciler, which must follow a change and not the number of objects. */
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { MessagePort } from "node:worker_threads";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { PublishingFixture } from "../../apps/objects/publishing-fixture.ts";
import { declareWorkload } from "../labels.ts";
import { Host } from "../sites/coordination/site-host-fixture.ts";
import { PassPlanner } from "./pass-planner.ts";

const SITES = 400;
let owner: Host;
let follower: Host;
let publishing: Awaited<ReturnType<typeof measure>>;

beforeAll(async () => {
  const start = async (node: string): Promise<Host> => {
    const fixture = await PublishingFixture.start({ node });
    const row = { region: "", kind: "worker", latitude: null, longitude: null, address: "" };
    await fixture.base.backend.put("nodes", {
      ...row,
      id: node,
      actorId: fixture.base.backend.actorId,
    });
    return new Host(fixture, () => "own.test");
  };
  [owner, follower] = await Promise.all([start("a"), start("b")]);
  for (const host of [owner, follower]) writeSites(host, "192.0.2.1:80");
  publishing = await measure(() => owner.run());
  await follower.fixture.base.store.apply(
    owner.fixture.base.commits.flatMap(({ changesets }) => changesets),
  );
  await follower.run();
}, 240_000);

afterAll(async () => {
  for (const { fixture, directory } of [owner, follower]) {
    await fixture[Symbol.asyncDispose]();
    rmSync(directory, { recursive: true });
  }
});

test("new sites share their messages to the store", async () => {
  expect(await owner.fixture.ids("hostnames")).toHaveLength(SITES);
  expect(publishing.messages).toBeLessThan(5 * SITES);
});

test.each(["owner", "follower"])(
  "the %s of settled sites requests no retry, and a retry includes no object",
  async (role) => {
    const { fixture, reconciler } = role === "owner" ? owner : follower;
    const { retryRequests } = fixture;
    expect((await measure(() => reconciler.retry())).largestScope).toBe(0);
    expect([fixture.retryRequests, fixture.objects, fixture.currentProblems]).toEqual([
      retryRequests,
      3 * SITES,
      [],
    ]);
  },
);

test("each pass of a deploy includes only the edited site, also in a file with many others", async () => {
  writeSites(owner, "192.0.2.2:80");
  const { largestScope } = await measure(() => owner.run());
  const machines = await owner.fixture.base.backend.list("machines", {
    appId: "s0.test",
    after: "",
    limit: 9,
  });
  expect(machines).toMatchObject([{ services: [{ address: "192.0.2.2:80" }] }]);
  expect(largestScope).toBeLessThan(10);
});

test("a hostname that SQL has deleted returns in passes that include only its site", async () => {
  await owner.fixture.merge("DELETE FROM hostnames WHERE hostname = 's7.test'");
  expect((await measure(() => owner.reconciler.retry())).largestScope).toBeLessThan(10);
  expect(await owner.fixture.ids("hostnames")).toContain("s7.test");
});

test("audits include a part of the objects each, and find a change that the store has not reported", async () => {
  const { fixture, reconciler } = follower;
  await fixture.merge(
    "UPDATE services SET address = '192.0.2.7:80' WHERE machine_id GLOB 'b:*s399*'",
  );
  await reconciler.retry();
  expect(fixture.warnings).toEqual([]);
  for (let audit = 0; audit < 4; audit += 1)
    expect((await measure(() => reconciler.audit())).largestScope).toBeLessThan(2 * SITES);
  expect(fixture.warnings).toEqual([expect.stringMatching(/s399.*differs from this file/)]);
}, 120_000);

test("an invalid file with many sites leaves none of them unsettled, also after a restart", async () => {
  writeSites(owner, "192.0.2.2:80", { typo: 1 });
  for (const change of [() => Promise.resolve(), () => owner.restart()]) {
    await change();
    await owner.run();
    expect(owner.fixture.currentProblems).toEqual([expect.stringContaining("typo")]);
    expect((await measure(() => owner.reconciler.retry())).largestScope).toBe(0);
  }
}, 120_000);

test.each(["docker", "consul"] as const)(
  "a change of one %s unit among many includes only its app",
  async (source) => {
    const reconciler = owner.fixture.reconciler(source);
    const units = Array.from({ length: 100 }, (_, at) => `${source}${at}`);
    const update = (names: readonly string[], port: number): Promise<void> => {
      const changed = names.map((name) => {
        const labels = new Map([
          ["app", name],
          ["hostnames", `${name}.test`],
        ]);
        const address = { host: "192.0.2.9", port };
        const declared = declareWorkload(
          { source, machineId: name, labels, state: "started", status: "passing", address },
          { node: "a", region: "", address: "192.0.2.9" },
        );
        return [name, declared.ok ? declared.value.declarations : []] as const;
      });
      return reconciler.update({ units, changed: new Map(changed), problems: [], warnings: [] });
    };
    await update(units, 80);
    await reconciler.retry();
    expect((await measure(() => reconciler.retry())).largestScope).toBe(0);
    expect((await measure(() => update([`${source}5`], 81))).largestScope).toBeLessThan(10);
    expect(await owner.fixture.machine(`${source}5`)).toMatchObject({
      services: [{ address: "192.0.2.9:81" }],
    });
  },
  120_000,
);

/** Every other site has an access rule. */
function writeSites({ directory }: Host, firstBackend: string, more = {}): void {
  const sites = Array.from({ length: SITES }, (_, at) => ({
    hostnames: `s${at}.test`,
    backends: at === 0 ? firstBackend : "192.0.2.1:80",
    ...(at % 2 === 0 && { ip_allow: "10.0.0.0/8" }),
  }));
  writeFileSync(join(directory, "many.json"), JSON.stringify({ sites, ...more }));
}

async function measure(
  work: () => Promise<void>,
): Promise<{ largestScope: number; messages: number }> {
  using passes = vi.spyOn(PassPlanner.prototype, "finish");
  using messages = vi.spyOn(MessagePort.prototype, "postMessage");
  await work();
  expect(passes).toHaveBeenCalled();
  const sizes = passes.mock.calls.map(([scope]) => scope.keys.size);
  return { largestScope: Math.max(...sizes), messages: messages.mock.calls.length };
}
