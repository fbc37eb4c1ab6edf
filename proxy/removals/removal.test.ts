import { expect, test } from "vitest";
import { DIRECT_PAYLOAD_BYTES_MAX } from "#replica/types.ts";
import { createAuthority, keyOf, statementOf } from "./removal-fixture.ts";
import { blockedNamesOf, parseRemoval, signRemoval, verifyRemoval } from "./removal.ts";

const [fra, global, ams] = [createAuthority(), createAuthority(), createAuthority()];
const removal = await signRemoval(statementOf("w"), [fra, global, ams]);

test("a removal verifies in each cluster on its way, and in no other", () => {
  const inAms = verifyRemoval(parseRemoval(JSON.stringify(removal))!, ams.trusted)!;
  expect(inAms).toEqual(removal);
  const inFra = verifyRemoval(verifyRemoval(inAms, global.trusted)!, fra.trusted);
  expect(inFra).toEqual({ ...removal, signatures: removal.signatures.slice(0, 1) });
  expect(verifyRemoval(removal, createAuthority().trusted)).toBeNull();
});

test.each([
  ["name", { name: "edge" }],
  ["keys", { keys: [keyOf("edge")] }],
  ["successor", { successor: keyOf("other") }],
  ["expiry", { expiresAtMs: 1 }],
  ["earlier signatures", { signatures: removal.signatures.slice(1) }],
])("a removal with altered %s does not verify", (_field, change) => {
  expect(verifyRemoval({ ...removal, ...change }, ams.trusted)).toBeNull();
});

test("a removal that a member has signed in the CA's name does not verify", async () => {
  const forged = await signRemoval(statementOf("edge"), [{ ...createAuthority(), pin: ams.pin }]);
  expect(verifyRemoval(forged, ams.trusted)).toBeNull();
  const short = { ...removal, signatures: [{ ca: ams.pin, value: "AA" }] };
  expect(verifyRemoval(short, ams.trusted)).toBeNull();
});

test.each([
  { format: 2 },
  { name: "../x" },
  { keys: [] },
  { keys: [7] },
  { successor: undefined },
  { expiresAtMs: "soon" },
  { signatures: [] },
  { signatures: [null] },
])("parseRemoval rejects %j", (change) => {
  expect(parseRemoval(JSON.stringify({ ...removal, ...change }))).toBeNull();
});

test("the largest removal fits into a direct message", async () => {
  const large = createAuthority("P-384");
  const keys = [keyOf("a"), keyOf("b")];
  const statement = statementOf("n".repeat(63), { keys, successor: keyOf("c") });
  const text = JSON.stringify(await signRemoval(statement, [large, large, large]));
  expect(verifyRemoval(parseRemoval(text)!, large.trusted)).not.toBeNull();
  expect(text.length).toBeLessThan(DIRECT_PAYLOAD_BYTES_MAX);
});

test("a name is blocked unless it has a successor that is not removed, whatever is replayed", () => {
  const first = statementOf("w");
  const rejoined = statementOf("w", { successor: keyOf("second") });
  const second = statementOf("w", { keys: [keyOf("second")] });
  const isBlocked = (...all: (typeof first)[]) => blockedNamesOf(all).get("w");
  expect(isBlocked(first)).toBe(true);
  expect([isBlocked(first, rejoined), isBlocked(rejoined, first)]).toEqual([false, false]);
  expect([isBlocked(rejoined, second), isBlocked(second, rejoined)]).toEqual([true, true]);
  expect(isBlocked(rejoined, second, { ...second, successor: keyOf("third") }, first)).toBe(false);
});
