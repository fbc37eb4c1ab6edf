import { expect, test } from "vitest";
import { ApiError, type Call } from "./api-client.ts";
import { StatusWriter } from "./status-writer.ts";

const ID = "HTTPRoute a/shop";
const { signal } = new AbortController();
const update = (generation = 1) =>
  new Map([[ID, { resourceVersion: "7", generation, status: {} }]]);

function createWriter(status = 200) {
  const bodies: unknown[] = [];
  const call = <Response>(_path: string, { body }: Call = {}): Promise<Response> => {
    bodies.push(body);
    return status === 200
      ? Promise.resolve({} as Response)
      : Promise.reject(new ApiError(status, "no"));
  };
  return { bodies, writer: new StatusWriter({ call }) };
}

test("a status that another controller keeps reverting is written at a falling rate, until the object is edited", async () => {
  const { bodies, writer } = createWriter();
  for (let nowMs = 0; nowMs < 60_000; nowMs += 50) {
    writer.update(update());
    await writer.writeSome(nowMs, signal);
  }
  expect(bodies).toHaveLength(17);
  writer.update(update(2));
  await writer.writeSome(60_000, signal);
  expect(bodies).toHaveLength(18);
});

test("a status is written only for the version that it was computed from, and is not retried after a conflict", async () => {
  const { bodies, writer } = createWriter(409);
  writer.update(update());
  for (const nowMs of [0, 60_000]) await writer.writeSome(nowMs, signal);
  expect(bodies).toEqual([{ metadata: { resourceVersion: "7" }, status: {} }]);
  expect(writer.problems.size).toBe(0);
});

test("a forbidden write is reported and retried until the update is no longer needed", async () => {
  const { bodies, writer } = createWriter(403);
  writer.update(update());
  for (const nowMs of [0, 1, 60_000]) await writer.writeSome(nowMs, signal);
  expect(bodies).toHaveLength(2);
  expect(writer.problems.get(ID)).toContain("status 403");
  writer.update(new Map([[ID, null]]));
  expect(writer.problems.size).toBe(0);
});
