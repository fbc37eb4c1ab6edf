/**
 * `npm run fuzz`: feeds seeded malformed input to Patina's parsers and compares the results with
 * Node and nginx.
 *
 *   npm run fuzz -- http                             20,000 cases of seed 1, 200 end to end
 *   npm run fuzz -- http --cases 10000000 --seed 7   more cases, with another seed
 *   npm run fuzz -- http --seed 7 --case 1234        repeat one case
 *   npm run fuzz -- http --live 5000                 number of cases to also run end to end
 *   npm run fuzz -- http --jobs 1                    number of processes (default: one per core)
 *   npm run fuzz -- http2 --cases 10000 --seed 7     HTTP/2 frames from clients and machines
 *   npm run fuzz -- http3 --cases 10000              TLS, QUIC and HTTP/3
 *   npm run fuzz -- tcp --cases 100000               ClientHellos and PostgreSQL preambles
 *   npm run fuzz -- dns --cases 1000000              DNS queries
 *   npm run fuzz -- tenants --cases 1000             a hostile customer next to a protected app
 *   npm run fuzz -- tenants-regions                  both customers on two regional clusters
 *   npm run fuzz -- tenants-forwarded                the hostile customer's writes through any member
 *   npm run fuzz -- splits                           every split of the corpus over three writes
 *
 * Cases that use real sockets run in a child process whose addons have sanitizers: those of `http2`,
 * `http3` and the tenants, and the end-to-end cases of `http`. `--unsanitized` runs them with the usual
 * addons instead, or on Node's sockets with `PATINA_SOCKETS_ADDON=off`.
 *
 * Exits with 1 if a case fails, and prints the command that repeats it. A sanitizer report also exits with 1.
 * Exits with 2 for an invalid argument.
 */
import { spawn } from "node:child_process";
import { fileURLToPath } from "node:url";

import { TestStack } from "#proxy/testing/test-stack.ts";
import { runSanitized } from "../support/sanitizers.ts";
import { addTally, createTally, Differential, type FuzzTally } from "./differential.ts";
import { DnsFuzzer } from "./dns-fuzzer.ts";
import { FirstBytesFuzzer } from "./first-bytes.ts";
import { Http2Fuzzer } from "./http2-fuzzer.ts";
import { startLive, type Reader } from "./live.ts";
import { hasNginx } from "./nginx.ts";
import { readPlan, type Plan } from "./plan.ts";
import { checkSplits } from "./splits.ts";

/** The results of one fuzzing process. */
interface Findings {
  readonly tally: FuzzTally;
  readonly failed: Failure | null;
}

interface Failure {
  readonly index: number;
  readonly found: string;
  readonly isLive: boolean;
}

/** Minimum number of cases that justifies the cost of starting another process. */
const CASES_PER_JOB_MIN = 50_000;

const plan = readPlan(process.argv.slice(2));
if (plan === null) {
  process.stderr.write(
    "usage: npm run fuzz -- http [--cases N] [--seed S] [--case I] [--live N] [--jobs N]\n" +
      "       npm run fuzz -- http2|http3|tcp [--cases N] [--seed S] [--case I]\n" +
      "       npm run fuzz -- dns|tenants[-regions|-forwarded] [--cases N] [--seed S] [--case I]\n" +
      "       npm run fuzz -- splits\n" +
      "--unsanitized runs the cases that use sockets without sanitizers.\n",
  );
  process.exitCode = 2;
} else if (plan.what === "splits") {
  process.exitCode = reportSplits();
} else if (plan.what === "tcp") {
  process.exitCode = runInProcess(plan, new FirstBytesFuzzer());
} else if (plan.what === "dns") {
  process.exitCode = runInProcess(plan, new DnsFuzzer());
} else if (plan.isShare) {
  const { tally, failed } = runShare(plan);
  process.send?.({ tally: { ...tally, refusals: [...tally.refusals] }, failed });
} else if (plan.what === "http" && !plan.isSanitizedChild) {
  process.exitCode = await runHttp(plan);
} else {
  process.exitCode = await runSocketCases(plan);
}

async function runHttp(all: Plan): Promise<number> {
  const startedMs = performance.now();
  const { tally, failed } = await runAll(all);
  const seconds = (performance.now() - startedMs) / 1_000;
  process.stdout.write(`${describe(tally)}\n${tally.cases} cases in ${seconds.toFixed(1)} s\n`);
  if (failed !== null) return reportFailure(all, failed);
  return all.live === 0 ? 0 : runSocketCases(all);
}

/** Runs the cases that use real sockets, by default in a child process with sanitizers. */
async function runSocketCases(all: Plan): Promise<number> {
  const { what } = all;
  if (all.shouldSanitize && !all.isSanitizedChild) {
    const needsHttp3 = what !== "http" && what !== "http2";
    return runSanitized([...process.argv.slice(1), "--sanitized-child"], { needsHttp3 });
  }
  if (what === "http2") return runOnSockets(all, (stack) => Http2Fuzzer.start(stack));
  if (what === "http3") {
    const { Http3Fuzzer } = await import("./http3-fuzzer.ts");
    return runOnSockets(all, (stack) => Http3Fuzzer.start(stack));
  }
  if (what === "tenants-forwarded") {
    const { ForwardingFuzzer } = await import("./tenants/forwarding-fuzzer.ts");
    return runOnSockets(all, (stack) => ForwardingFuzzer.start(stack));
  }
  if (what === "tenants" || what === "tenants-regions") {
    const { TenantFuzzer } = await import("./tenants/tenant-fuzzer.ts");
    return runOnSockets(all, (stack) => TenantFuzzer.start(stack, what === "tenants" ? 1 : 2));
  }
  for (const reader of hasNginx() ? (["node", "nginx"] as const) : (["node"] as const)) {
    const failed = await runLive(all, reader);
    if (failed !== null) return reportFailure(all, failed);
  }
  return 0;
}

async function runOnSockets(
  all: Plan,
  start: (stack: TestStack) => Promise<Pick<Http2Fuzzer, "check"> & { readonly tally: object }>,
): Promise<number> {
  const stack = new TestStack();
  try {
    const fuzzer = await start(stack);
    let failed: Failure | null = null;
    for (let index = all.first; index < all.first + all.count && failed === null; index += 1) {
      const found = await fuzzer.check(all.seed, index);
      if (found !== "") failed = { index, found, isLive: false };
    }
    process.stdout.write(`${JSON.stringify(fuzzer.tally)}\n`);
    return failed === null ? 0 : reportFailure(all, failed);
  } finally {
    await stack.close();
  }
}

function runInProcess(all: Plan, fuzzer: FirstBytesFuzzer | DnsFuzzer): number {
  for (let index = all.first; index < all.first + all.count; index += 1) {
    const found = fuzzer.check(all.seed, index);
    if (found !== "") return reportFailure(all, { index, found, isLive: false });
  }
  process.stdout.write(`${JSON.stringify(fuzzer.tally)}\n`);
  return 0;
}

function reportFailure({ what, seed }: Plan, { index, found, isLive }: Failure): number {
  const live = isLive ? " --live 1" : "";
  process.stdout.write(`case ${index} of seed ${seed} FAILED: ${found}\n`);
  process.stdout.write(`npm run fuzz -- ${what} --seed ${seed} --case ${index}${live}\n`);
  return 1;
}

/** Runs a plan in this process, or in several child processes if it has enough cases. */
async function runAll(all: Plan): Promise<Findings> {
  const jobs = Math.min(all.jobs, Math.ceil(all.count / CASES_PER_JOB_MIN));
  if (jobs <= 1) return runShare(all);
  const share = Math.ceil(all.count / jobs);
  const found = await Promise.all(
    Array.from({ length: jobs }, (_, job) => {
      const first = all.first + job * share;
      return runChild({ ...all, first, count: Math.min(share, all.first + all.count - first) });
    }),
  );
  const tally = createTally();
  for (const one of found) addTally(tally, one.tally);
  return { tally, failed: found.find(({ failed }) => failed !== null)?.failed ?? null };
}

function runChild({ seed, first, count }: Plan): Promise<Findings> {
  const args = ["http", `--seed=${seed}`, `--first=${first}`, `--cases=${count}`, "--share"];
  const child = spawn(process.execPath, [fileURLToPath(import.meta.url), ...args], {
    stdio: ["ignore", "inherit", "inherit", "ipc"],
  });
  return new Promise((resolve, reject) => {
    let found: Findings | null = null;
    child.on("message", (message: Findings) => {
      const refusals = new Map(message.tally.refusals);
      found = { ...message, tally: { ...message.tally, refusals } };
    });
    child.on("error", reject);
    child.on("exit", (code) => {
      if (found === null) reject(new Error(`a fuzzing process exited with code ${code}`));
      else resolve(found);
    });
  });
}

function runShare({ seed, first, count }: Plan): Findings {
  const differential = new Differential();
  for (let index = first; index < first + count; index += 1) {
    const found = differential.check(seed, index);
    if (found !== "") {
      return { tally: differential.tally, failed: { index, found, isLive: false } };
    }
  }
  return { tally: differential.tally, failed: null };
}

async function runLive(all: Plan, reader: Reader): Promise<Failure | null> {
  const count = Math.min(all.live, all.count);
  if (count === 0) return null;
  const stack = new TestStack();
  const live = await startLive(stack, reader);
  let failed: Failure | null = null;
  for (let index = all.first; index < all.first + count && failed === null; index += 1) {
    const found = await live.check(all.seed, index);
    if (found !== "") failed = { index, found, isLive: true };
  }
  await stack.close();
  process.stdout.write(
    `end to end, with ${reader} as the upstream: ${JSON.stringify(live.tally)}\n`,
  );
  return failed;
}

function reportSplits(): number {
  const { found, count } = checkSplits({ isFull: true });
  process.stdout.write(found === "" ? `${count} splits passed\n` : `FAILED: ${found}\n`);
  return found === "" ? 0 : 1;
}

function describe(tally: FuzzTally): string {
  const refusals = [...tally.refusals].sort((a, b) => b[1] - a[1]);
  return [
    `${tally.passedWhole} messages forwarded completely, ${tally.passedInPart} partially`,
    `${tally.refused} cases ended with a parse error:` +
      ` ${refusals.map((pair) => pair.join(" ")).join(", ")}`,
    `${tally.nodeRefused} forwarded messages were rejected by Node for reasons unrelated to` +
      " framing",
  ].join("\n");
}
