import { expect, test } from "vitest";
import { type ConnectionDemand, limitConnections } from "./connection-limits.ts";

test.each([
  [1_024, { clients: 352, upstreams: 353, api: 47, limitedBy: "open files" }],
  [20_000, { clients: 9_247, upstreams: 9_248, api: 1_233, limitedBy: "open files" }],
  [1_048_576, { clients: 20_000, upstreams: 962_785, api: 65_519, limitedBy: null }],
])(
  "with %i open files, clients get up to half of the unreserved files and upstreams get the rest",
  (openFiles, room) => {
    expect(roomOf({ openFiles })).toMatchObject(room);
  },
);

test("at any open file limit, the process reserves descriptors for itself and accepts at least one connection", () => {
  for (let openFiles = 8; openFiles < 3_000; openFiles += 1) {
    const { clients, upstreams, api } = roomOf({ openFiles, threads: 8 });
    expect(Math.min(clients, api)).toBeGreaterThanOrEqual(1);
    expect(clients + upstreams + api).toBeLessThanOrEqual(Math.max(openFiles / 4, openFiles - 384));
  }
});

test("openFilesNeeded is enough for the configured number of clients", () => {
  for (const clients of [1, 10, 999, 20_000, 100_000]) {
    const openFiles = roomOf({ openFiles: 1_024, clients }).openFilesNeeded;
    expect(roomOf({ openFiles, clients })).toMatchObject({ clients, limitedBy: null });
  }
});

test("a process without proxy clients gives all unreserved file descriptors to API connections", () => {
  const room = roomOf({ openFiles: 1_024, clients: 0, threads: 0 });
  expect(room).toMatchObject({ clients: 0, api: 768, limitedBy: null });
});

function roomOf(wanted: Partial<ConnectionDemand>) {
  return limitConnections({
    openFiles: 1_048_576,
    clients: 20_000,
    threads: 1,
    ...wanted,
  });
}
