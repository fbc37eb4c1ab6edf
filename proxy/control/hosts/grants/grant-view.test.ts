import { expect, test } from "vitest";
import { GrantView } from "./grant-view.ts";

test("a restricted host cannot use the address of a member that is down, unless that is its own address now", async () => {
  const grant = JSON.stringify({ apps: ["a"], networks: ["192.0.2.0/24"] });
  const members = ["2", "3"].map((at) => [`edge-${at}`, `192.0.2.${at}:8787`, "down"]);
  const select = async (sql: string) =>
    sql.includes("patina_nodes") ? members : [["settings/@grant/host/r", grant]];
  const replica = { store: { actorId: "self", select }, direct: { members: () => [] } };
  const view = new GrantView({ replica, onChange: () => undefined } as never);
  await view.refresh();
  const check = (address: string) =>
    view.check(
      { name: "r", region: "ams", pool: null, ip: "192.0.2.2" },
      { appId: "a", region: "", services: [{ name: "web", address, protocol: "http" }] },
    );
  expect(check("192.0.2.3:80")).toContain("belongs to the host edge-3");
  expect(check("192.0.2.2:80")).toBeNull();
});

test.each([
  [null, null],
  ["192.0.2.2:8787", expect.stringContaining("belongs to the host edge")],
])(
  "a restricted host inherits a live member's address only without an ack (%s)",
  async (ack, problem) => {
    const grant = JSON.stringify({ apps: ["a"], networks: [] });
    const select = async (sql: string) =>
      sql.includes("patina_nodes")
        ? [["edge", "192.0.2.2:8787", "actor"]]
        : [["settings/@grant/host/r", grant]];
    const replica = {
      store: { actorId: "self", select },
      direct: { members: () => ["actor"] },
      pings: { ping: async () => ack, receivedMs: () => -Infinity },
    };
    const view = new GrantView({ replica, onChange: () => undefined } as never);
    await view.refresh();
    await view.probeMemberAt("192.0.2.2");
    await view.refresh();
    const services = [{ name: "web", address: "192.0.2.2:80", protocol: "http" }];
    const identity = { name: "r", region: "ams", pool: null, ip: "192.0.2.2" };
    expect(view.check(identity, { appId: "a", region: "", services })).toEqual(problem);
  },
);
