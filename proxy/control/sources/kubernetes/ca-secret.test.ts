import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { CaDirectory } from "../../hosts/enrollment/signer/ca-directory.ts";
import { HostRegistry } from "../../hosts/enrollment/signer/host-registry.ts";
import { isRevoked, revocationOf } from "../../hosts/enrollment/signer/token-revocations.ts";
import { ApiError, type Call } from "./api-client.ts";
import { CaSecret } from "./ca-secret.ts";

interface Stored {
  readonly metadata: { readonly resourceVersion?: string };
  readonly data: Record<string, string>;
}

/** Returns two signers with empty disks, and a Secret that has the API server's version check. */
function createSigners() {
  const state = { secret: null as Stored | null, writes: 0 };
  const call = async <Response>(_path: string, { body }: Call = {}): Promise<Response> => {
    await Promise.resolve();
    const written = body as Stored | undefined;
    if (written === undefined && state.secret === null) throw new ApiError(404, "not found");
    if (written !== undefined) {
      if (written.metadata.resourceVersion !== state.secret?.metadata.resourceVersion)
        throw new ApiError(409, "conflict");
      state.secret = { ...written, metadata: { resourceVersion: String((state.writes += 1)) } };
    }
    return structuredClone(state.secret) as Response;
  };
  const root = mkdtempSync(join(tmpdir(), "patina-ca-secret-"));
  onTestFinished(() => rmSync(root, { recursive: true }));
  const create = (name: string) => {
    const path = join(root, name);
    const read = (file: string): string => readFileSync(join(path, file), "base64");
    return { path, read, secret: new CaSecret({ call }, "patina/patina-ca", path) };
  };
  return { state, create, one: create("one"), other: create("other") };
}

async function createCluster() {
  const signers = createSigners();
  const both = [signers.one, signers.other];
  await Promise.all(both.map(({ secret }) => secret.create("ams")));
  const syncAll = async (): Promise<void> => {
    for (let round = 0; round < 2; round++) await Promise.all(both.map((one) => one.secret.sync()));
  };
  await syncAll();
  return { ...signers, syncAll };
}

test("a signer without a CA does not create the Secret", async () => {
  const { state, one } = createSigners();
  expect([await one.secret.sync(), state.secret]).toEqual([false, null]);
});

test("signers that race to create the Secret get the same keys, and write it once", async () => {
  const { state, one, other } = await createCluster();
  for (const file of ["global/ca.key", "regions/ams/ca.key", "edge-secrets/edge.key"])
    expect(one.read(file)).toBe(other.read(file));
  expect(state.writes).toBe(1);
});

test("concurrent revocations and new regions all reach a signer with an empty disk", async () => {
  const { state, create, one, other, syncAll } = await createCluster();
  for (const [id, { path }] of [one, other].entries()) {
    const revocation = revocationOf(`${id}`, Date.now() + 3_600_000);
    await new HostRegistry(path).addStatements([revocation], Date.now());
    await new CaDirectory(path).addRegion(`eu.${id}`);
  }
  await syncAll();
  const [fresh, { writes }] = [create("fresh"), state];
  await fresh.secret.sync();
  await syncAll();
  const statements = await new HostRegistry(fresh.path).statements();
  expect(["0", "1"].map((id) => isRevoked(id, statements))).toEqual([true, true]);
  expect(await new CaDirectory(fresh.path).regions()).toEqual(["ams", "eu.0", "eu.1"]);
  expect(state.writes).toBe(writes);
});

test("a rotation on a running signer reaches the others, and an outdated disk does not undo it", async () => {
  const { create, one, other, syncAll } = await createCluster();
  const outdated = create("outdated");
  for (const type of ["key", "pem"])
    cpSync(join(one.path, `regions/ams/ca.${type}`), join(one.path, `global/former.${type}`));
  await syncAll();
  expect(other.read("global/former.key")).toBe(one.read("global/former.key"));
  cpSync(one.path, outdated.path, { recursive: true });
  for (const type of ["key", "pem"]) rmSync(join(other.path, `global/former.${type}`));
  await syncAll();
  await outdated.secret.sync();
  await syncAll();
  for (const { path } of [one, other, outdated])
    expect(existsSync(join(path, "global/former.key"))).toBe(false);
});

test("a deleted Secret and a deleted key are each restored from the other", async () => {
  const { state, one, syncAll } = await createCluster();
  const key = one.read("global/ca.key");
  state.secret = null;
  await syncAll();
  rmSync(join(one.path, "global/ca.key"));
  await syncAll();
  expect(one.read("global/ca.key")).toBe(key);
  expect(state.secret).toMatchObject({ data: { "global.ca.key": key } });
});

test("a signer of another cluster changes neither the Secret nor its own keys", async () => {
  const { state, create } = await createCluster();
  const foreign = create("foreign");
  await new CaDirectory(foreign.path).initialize({ isPerRegion: true });
  const key = foreign.read("global/ca.key");
  await expect(foreign.secret.sync()).rejects.toThrow("has another CA");
  expect([state.writes, foreign.read("global/ca.key")]).toEqual([1, key]);
});

test.each(["hosts.json", "regions.fra.ca.pem"])(
  "a Secret with a stray value in %s is reported, and is not overwritten",
  async (key) => {
    const { state, one } = await createCluster();
    state.secret!.data[key] = btoa("stray");
    await expect(one.secret.sync()).rejects.toThrow("is damaged");
    expect(state.writes).toBe(1);
  },
);
