import { expect, test } from "vitest";
import { ConsulSource } from "./consul-source.ts";

const WEB = { ID: "web/1", Service: "web", Tags: ["patina"], Port: 80, Address: "" };

/** Returns a source whose requests for services get the given responses in turn. */
function sourceOf(responses: (object | Error)[], published: string[] = []): ConsulSource {
  return new ConsulSource({
    tag: "patina",
    host: { node: "n", region: "", address: "10.0.0.5" },
    published,
    read: async (path, read) => {
      const json = path.endsWith("checks") ? {} : responses.shift();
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
