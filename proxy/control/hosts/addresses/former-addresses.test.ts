import { mkdtempDisposableSync, readdirSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";
import { readFormerIps, recordMove, saveFormerIps } from "./former-addresses.ts";

const [X, Y, Z] = ["192.0.2.7", "192.0.2.8", "2001:db8::9"];

test("recordMove lists every address that a host has left, until the host returns to it", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-former-"));
  await recordMove(directory.path, X, Y);
  await recordMove(directory.path, Y, Z);
  expect(await readFormerIps(directory.path)).toEqual([X, Y]);
  await recordMove(directory.path, Z, X);
  expect(await readFormerIps(directory.path)).toEqual([Y, Z]);
  await saveFormerIps(directory.path, []);
  expect(readdirSync(directory.path)).toEqual([]);
});

test("recordMove writes no file for an unchanged or a loopback address", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-former-"));
  await recordMove(directory.path, X, X);
  await recordMove(directory.path, "127.0.0.1", X);
  expect(readdirSync(directory.path)).toEqual([]);
});
