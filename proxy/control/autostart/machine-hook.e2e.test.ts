import { json } from "node:stream/consumers";
import { afterEach, expect, test, vi } from "vitest";
import { autostartSection } from "../../config/autostart-section.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { type Hook, type HookCall, runHook } from "./machine-hook.ts";

const stack = new TestStack();
afterEach(() => stack.close());
afterEach(() => void vi.unstubAllEnvs());

test("a command hook gets IDs and arguments without shell expansion, and none of the agent's secrets", async () => {
  vi.stubEnv("API_TOKEN", "secret");
  const script = 'echo "$1|$2|$PATINA_MACHINE|$PATINA_APP|$API_TOKEN" >&2; exit 3';
  expect(await run(["sh", "-c", script, "sh", "{app}@{machine}", "$HOME; *"])).toBe(
    "sh ended with exit code 3: shop@m-1|$HOME; *|m-1|shop|",
  );
});

test.each(["--all", "a b", "../a", "$(true)", ""])(
  "the invalid ID '%s' is never passed to a hook",
  async (id) => {
    expect(await run(["true"], { machine: id })).toContain("not one that the API accepts");
    expect(await run(["true"], { app: id })).toContain("not one that the API accepts");
  },
);

test("a command that is missing or hangs fails with the cause", async () => {
  expect(await run(["./no-such-program"])).toContain("ENOENT");
  expect(await runHook(["sleep", "600"], CALL, AbortSignal.timeout(1))).toBe(
    "sleep took longer than autostart.timeout_ms",
  );
});

test("a URL hook gets the call as JSON with basic auth, and a redirect or timeout is a failure", async () => {
  const calls: unknown[] = [];
  const port = await stack.http((request, response) => {
    if (request.url === "/silent") return;
    void json(request).then((body) => {
      calls.push([request.headers.authorization, body]);
      return response.writeHead(request.url === "/" ? 204 : 307, { location: "/" }).end();
    });
  });
  expect(await run(`http://a:b@127.0.0.1:${port}/`)).toBeNull();
  expect(calls).toEqual([["Basic YTpi", CALL]]);
  expect(await run(`http://127.0.0.1:${port}/moved`)).toBe("the URL answered 307");
  const silent = runHook(`http://127.0.0.1:${port}/silent`, CALL, AbortSignal.timeout(10));
  expect(await silent).toContain("took longer");
});

test.each([
  [{ start_command: "docker start" }, "a program and its arguments"],
  [{ start_command: ["{app}"] }, "placeholders only in the arguments"],
  [{ start_command: ["a"], start_url: "http://a.test/" }, "not both"],
  [{ stop_command: ["a"] }, "must start them"],
])("the config %j is rejected", (section, message) => {
  expect(autostartSection.safeParse(section).error?.issues[0]?.message).toContain(message);
});

function run(hook: Hook, call: Partial<HookCall> = {}): Promise<string | null> {
  return runHook(hook, { ...CALL, ...call }, new AbortController().signal);
}

const CALL: HookCall = { action: "start", machine: "m-1", app: "shop", node: "worker" };
