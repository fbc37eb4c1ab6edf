import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { MemberSearch } from "./member-search.ts";

test("a member without a responsive peer contacts a signer, and announces itself to all known addresses", async () => {
  const { search, announce, contactSigner } = createSearch(-Infinity);
  await search.tick();
  expect(announce.mock.calls.flat()).toEqual(["192.0.2.2:8787", "127.0.0.1:9", "192.0.2.3:8787"]);
  await search.tick();
  expect(contactSigner).toHaveBeenCalledOnce();
});

test("a member that receives packets does not search", async () => {
  const { search, announce, contactSigner } = createSearch(Infinity);
  await search.tick();
  expect([announce.mock.calls, contactSigner.mock.calls]).toEqual([[], []]);
});

test("a host without bootstrap peers or a signer's list does not contact the hosts in its rows", async () => {
  const { search, announce } = createSearch(-Infinity, { bootstrap: [], tls: undefined });
  await search.tick();
  expect(announce).not.toHaveBeenCalled();
});

function createSearch(lastReceivedMs: number, overrides: object = {}) {
  const directory = mkdtempSync(join(tmpdir(), "patina-search-"));
  writeFileSync(join(directory, "members.json"), '["192.0.2.1:8787", "192.0.2.2:8787"]');
  const [announce, contactSigner] = [vi.fn<(address: string) => void>(), vi.fn<() => void>()];
  const tls = { client: { cert_file: join(directory, "client.pem") } };
  const replica = {
    gossipAddress: "192.0.2.1:8787",
    pings: { announce, lastReceivedMs },
    store: { select: () => Promise.resolve([["192.0.2.3:8787"]]) },
  };
  const gossip = { bootstrap: ["localhost:9"], tls, ...overrides };
  const resources = new DisposableStack();
  const context = { config: { gossip }, replica, resources, log: {} };
  const search = new MemberSearch(context as never, { directory: null, contactSigner });
  onTestFinished(() => {
    resources.dispose();
    rmSync(directory, { recursive: true });
  });
  return { search, announce, contactSigner };
}
