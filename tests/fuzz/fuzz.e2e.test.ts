/** Tests the differential fuzzer against a running HTTP engine, and the `npm run fuzz` command. */
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { afterEach, describe, expect, test } from "vitest";

import { socketsAddonPath } from "#scripts/setup/paths.js";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { needs } from "../support/peer-tests.ts";
import { ROOT } from "../support/source-tree.ts";
import { startLive, type LiveTally, type Reader } from "./live.ts";
import { goodRequest } from "./message-grammar.ts";

const stack = new TestStack();
const SEED = 1;

afterEach(() => stack.close());

test("a running engine forwards exactly the messages that its parsers read", async () => {
  const tally = await runLiveCases("node", 400);
  expect(tally.arrived).toBeGreaterThan(100);
  expect(tally.answered).toBeGreaterThan(80);
  expect(tally.replaced).toBeGreaterThan(20);
  expect(tally.readerRefused).toBeLessThan(40);
});

describe("with nginx", needs("nginx"), () => {
  test("nginx parses forwarded requests the same way as the engine", async () => {
    const tally = await runLiveCases("nginx", 200);
    expect(tally.arrived).toBeGreaterThan(50);
    expect(tally.readerRefused).toBeLessThan(20);
  });
});

test("a valid request that is split over two writes arrives intact, wherever it is split", async () => {
  const arrived: string[] = [];
  const port = await stack.http((request, response) => {
    let body = "";
    request.on("data", (bytes: Buffer) => (body += bytes.toString("latin1")));
    request.on("end", () => {
      arrived.push(`${request.method} ${request.url} ${body}`);
      response.end();
    });
  });
  const proxy = await stack.proxy({ ports: [port] });
  // The split offset advances with each request, so the corpus covers many positions.
  for (let index = 0; index < 200; index += 1) {
    const bytes = Buffer.from(goodRequest(SEED, index), "latin1");
    const seen: string[] = [];
    for (const cut of [0, 1 + (index % (bytes.length - 1)), bytes.length - 1]) {
      const client = await stack.client(proxy);
      if (cut > 0) {
        const progressed = proxy.nextProgress();
        client.write(bytes.subarray(0, cut));
        await progressed;
      }
      client.socket.end(bytes.subarray(cut));
      if (!client.socket.closed) await once(client.socket, "close");
      seen.push(arrived.splice(0).join("\n"));
    }
    expect(seen[0]).not.toBe("");
    expect(seen[1]).toBe(seen[0]);
    expect(seen[2]).toBe(seen[0]);
  }
  expect(proxy.refusals).toEqual([]);
});

test("the fuzz command prints a summary, and rejects an unknown flag", () => {
  const flags = socketsAddonPath() === undefined ? ["--unsanitized"] : [];
  const good = fuzz("http", "--cases", "300", "--live", "4", "--seed", "3", ...flags);
  expect(good.stdout).toContain("300 cases in ");
  expect(good.stdout).toContain("end to end, with node as the upstream: ");
  expect(good.status).toBe(0);
  expect(fuzz("http", "--nothing")).toMatchObject({ status: 2, stdout: "" });
});

async function runLiveCases(reader: Reader, count: number): Promise<LiveTally> {
  const live = await startLive(stack, reader);
  for (let index = 0; index < count; index += 1) {
    const found = await live.check(SEED, index);
    if (found !== "") {
      expect.fail(`${found}\nnpm run fuzz -- http --seed ${SEED} --case ${index} --live 1`);
    }
  }
  return live.tally;
}

function fuzz(...args: string[]) {
  const file = join(ROOT, "tests/fuzz/fuzz.ts");
  return spawnSync(process.execPath, [file, ...args], { encoding: "utf8" });
}
