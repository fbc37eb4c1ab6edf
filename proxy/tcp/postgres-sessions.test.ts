import { expect, test } from "vitest";
import { PostgresSessions, type SessionTarget } from "./postgres-sessions.ts";

const KEY = new Uint8Array(8);

function targetOf(appId: string, machineId = appId): SessionTarget {
  const upstream = { machineId, region: "ams", isGateway: false };
  return { name: `${appId}.test`, appId, service: "pg", upstream };
}

test("another thread finds a session until the last one with its key has ended", () => {
  const other = new PostgresSessions(() => undefined);
  const own = new PostgresSessions((change) => other.apply(change));
  const ends = [1, 2].map(() => own.add("192.0.2.1", KEY, targetOf("bank")));
  for (const end of ends) {
    expect(other.find("192.0.2.1", KEY)).toEqual(targetOf("bank"));
    end();
  }
  expect(other.find("192.0.2.1", KEY)).toBeNull();
});

test("a server that issues another customer's key never receives that customer's cancel request", () => {
  const sessions = new PostgresSessions(() => undefined);
  sessions.add("192.0.2.1", KEY, targetOf("bank", "gateway"));
  sessions.add("192.0.2.2", KEY, targetOf("thief", "gateway"));
  expect(sessions.find("192.0.2.1", KEY)?.appId).toBe("bank");
  const end = sessions.add("192.0.2.1", KEY, targetOf("thief", "gateway"));
  expect(sessions.find("192.0.2.1", KEY)).toBeNull();
  end();
  expect(sessions.find("192.0.2.1", KEY)?.appId).toBe("bank");
});
