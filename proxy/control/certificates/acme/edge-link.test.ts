import { expect, test } from "vitest";
import type { DirectMessages } from "#replica/types.ts";
import { EdgeLink } from "./edge-link.ts";

test("a flood of challenge requests for one hostname does not displace other questions", async () => {
  const sent: string[] = [];
  const direct = {
    listen: () => () => undefined,
    send: (_edge: string, _topic: string, payload: Buffer) => sent.push(payload.toString()) > 0,
  } as unknown as DirectMessages;
  const link = new EdgeLink({ direct, accept: () => true, answer: () => null });
  const answers = Array.from({ length: 5_000 }, (_, at) =>
    link.ask(["edge"], { kind: "http-01", hostname: "flooded.test", token: `t${at}` }),
  );
  expect(sent.splice(0)).toHaveLength(2_048);
  answers.push(
    link.ask(["edge"], { kind: "http-01", hostname: "bank.test", token: "t" }),
    link.ask(["edge"], { kind: "is-handling", hostname: "flooded.test", token: "" }),
  );
  expect(sent).toHaveLength(2);
  link.close();
  await Promise.all(answers);
});
