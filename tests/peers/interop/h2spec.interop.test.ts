/** Runs h2spec against both listeners of a complete edge. */
import { expect, test } from "vitest";
import { startEchoApp } from "./echo-app.ts";
import { useEdge } from "./edge.ts";
import { failuresOfH2spec } from "./h2spec.ts";
import { need } from "./peers.ts";

const edge = useEdge();

test.for(["h2", "h2c"])("h2spec passes over %s", async (protocol, context) => {
  const h2spec = need("h2spec", context);
  await edge.routeTo(await startEchoApp());
  const isTls = protocol === "h2";
  expect(await failuresOfH2spec(h2spec, { port: isTls ? edge.tlsPort : edge.port, isTls })).toEqual(
    [],
  );
});
