import { expect, test } from "vitest";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { ConsulSource } from "./consul-source.ts";

const WEB = { ID: "web/1", Service: "web", Tags: ["patina"], Port: 80, Address: "" };

/** Returns a source whose requests for services get the given responses in turn. */
function sourceOf(responses: (object | Error)[], published: string[] = []): ConsulSource {
  return new ConsulSource({
    tag: "patina",
    host: { node: "n", region: "", address: "10.0.0.5" },
    published,
    read: async (path, read) => {
      const json = path.endsWith("services") || path.includes("/id/") ? responses.shift() : {};
      if (json instanceof Error) throw json;
      return { value: read(json), isFiltered: false, isAnonymous: false };
    },
  });
}

test("a tagged service gets the host's address and a valid ID, and its sidecar is skipped", async () => {
  const services = { a: WEB, b: { ...WEB, ID: "sidecar", Kind: "connect-proxy" } };
  const update = await sourceOf([services, services]).poll();
  expect([...update!.changed.values()].flat().map(({ document }) => document)).toMatchObject([
    {
      id: expect.stringMatching(/^n:consul:web-1-\w{12}$/),
      appId: "web",
      services: [{ address: "10.0.0.5:80" }],
    },
  ]);
});

test("a tag that is repeated with another value causes a warning", async () => {
  const Tags = ["patina", "patina.hostnames=a.test", "patina.hostnames=b.test"];
  const services = { a: { ...WEB, Tags } };
  expect((await sourceOf([services, services]).poll())?.warnings).toEqual([
    expect.stringContaining("patina.hostnames is in several tags"),
  ]);
});

test("a service that is registered after its checks were read waits for the next poll", async () => {
  expect((await sourceOf([{}, { a: WEB }]).poll())?.changed.size).toBe(0);
});

test.each([[new Error("refused")], [{}], [[]]])(
  "the response %o keeps the published services and reports a problem",
  async (response) => {
    const update = await sourceOf([response, response], ["web/1"]).poll();
    expect(update).toMatchObject({ units: ["web/1"], problems: [expect.any(String)] });
  },
);

/** Returns a source whose agent has the service `WEB`, and whose other responses a test can change. */
function agentWith(agent: { checks: object; health: object | Error; isFiltered: boolean }) {
  const services = { a: WEB, socket: { ID: "socket", Service: "socket", SocketPath: "/s" } };
  const source = new ConsulSource({
    tag: "patina",
    host: { node: "n", region: "", address: "10.0.0.5" },
    published: [],
    read: async (path, read) => {
      const isChecks = path.endsWith("checks");
      const json = isChecks ? agent.checks : path.endsWith("/web%2F1") ? agent.health : services;
      if (json instanceof Error) throw json;
      return { value: read(json), isFiltered: isChecks && agent.isFiltered, isAnonymous: false };
    },
  });
  let status: string | undefined;
  return async () => {
    const update = await source.poll();
    const machine = update?.changed.get(WEB.ID)?.[0]?.document as MachineDocument | undefined;
    status = machine?.checks[0]?.status ?? status;
    return { status, problems: update?.problems ?? [] };
  };
}

const MAINTENANCE = { CheckID: "_node_maintenance", Status: "critical", ServiceID: "" };

test.each([true, false])(
  "node maintenance that ACLs hide stops traffic until it ends (response marked as filtered: %s)",
  async (isFiltered) => {
    const agent = { checks: {}, health: { Checks: [MAINTENANCE] } as object, isFiltered };
    const poll = agentWith(agent);
    expect(await poll()).toEqual({ status: "critical", problems: [] });
    agent.health = new Error("status 404");
    expect((await poll()).status).toBe("critical");
    agent.health = { Checks: [] };
    expect(await poll()).toEqual({ status: "passing", problems: [] });
  },
);

test.each([
  [{ isFiltered: false, isAnonymous: true }, 1],
  [{ isFiltered: true, isAnonymous: false }, 1],
  [{ isFiltered: false, isAnonymous: false }, 0],
])("an empty list of services with the flags %j causes %i problems", async (flags, count) => {
  const source = new ConsulSource({
    tag: "patina",
    host: { node: "n", region: "", address: "10.0.0.5" },
    published: [],
    read: async (_path, read) => ({ value: read({}), ...flags }),
  });
  const { problems } = (await source.poll())!;
  expect(problems.filter((line) => line.includes("set consul.token"))).toHaveLength(count);
});

test("hidden checks that cannot be read another way are reported as a problem", async () => {
  const poll = agentWith({ checks: {}, health: new Error("status 403"), isFiltered: true });
  expect((await poll()).problems).toEqual([expect.stringContaining("grant the token node:read")]);
});

test("listed node maintenance ends even if the agent has no health endpoint", async () => {
  const checks: object = { m: MAINTENANCE };
  const agent = { checks, health: new Error("status 404"), isFiltered: false };
  const poll = agentWith(agent);
  expect(await poll()).toEqual({ status: "critical", problems: [] });
  agent.checks = {};
  expect(await poll()).toEqual({ status: "passing", problems: [] });
});

test.each([
  ["its own", "critical", WEB.ID],
  ["another service's", "passing", "socket"],
])("if %s check has an unknown status, a service is %s", async (_name, status, ServiceID) => {
  const checks = { a: { CheckID: "a", Status: "unknown", ServiceID, Output: null } };
  const poll = agentWith({ checks, health: { Checks: null }, isFiltered: false });
  expect(await poll()).toEqual({ status, problems: [] });
});
