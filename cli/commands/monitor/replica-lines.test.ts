import { expect, test } from "vitest";
import { replicaLines } from "./replica-lines.ts";

test("replicaLines counts many former replicas in one line, and lists those that are up or have a name", () => {
  const old = Array.from({ length: 100 }, (_, at) => `old-${at}`);
  const members = ["up", "stopped", ...old.slice(50)].map((actor) => {
    return {
      actor,
      address: "a:1",
      state: actor === "up" ? "alive" : "down",
      rttMs: null,
      ring: null,
    };
  });
  const heads = Object.fromEntries(["self", "writer", ...old].map((id) => [id, 1]));
  const names = new Map([
    ["stopped", "w1"],
    ["writer", "w2"],
  ]);
  expect(replicaLines({ actor: "self", members, heads }, names)).toEqual(
    [/here.*self/, /alive.*up/, /down.*w1/, /not a member.*w2/, /and 100 former replicas/].map(
      (pattern) => expect.stringMatching(pattern),
    ),
  );
});

test("replicaLines summarizes thousands of named hosts that are down", () => {
  const ids = Array.from({ length: 3_000 }, (_, at) => `host-${at}`);
  const heads = Object.fromEntries(ids.map((id) => [id, 1]));
  const lines = replicaLines(
    { actor: "self", members: [], heads },
    new Map(ids.map((id) => [id, id])),
    10,
  );
  expect(lines).toHaveLength(12);
  expect(lines.at(-1)).toContain("and 2990 more that are down");
});

test("replicaLines counts the healthy members beyond its limit, and lists every suspect", () => {
  const members = ["alive", "alive", "alive", "suspect"].map((state, at) => {
    return { actor: `id-${at}`, address: "a:1", state, rttMs: null, ring: null };
  });
  expect(replicaLines({ actor: "self", members, heads: {} }, new Map(), 1, 1)).toEqual(
    ["self", "id-0", "id-3", "2 more that are up"].map((text) => expect.stringContaining(text)),
  );
});
