import { expect, test } from "vitest";
import { GoAwaySchedule } from "./goaway-schedule.ts";

/** Returns the times of the actions for a connection that has a request every 50 ms until `activeUntilMs`. */
function actionsOf(activeUntilMs: number): Record<string, number> {
  const schedule = new GoAwaySchedule(0);
  const timeByAction: Record<string, number> = {};
  for (let nowMs = 0; timeByAction["goAway"] === undefined; nowMs += 50) {
    if (nowMs <= activeUntilMs) schedule.recordActivity(nowMs);
    const action = schedule.step(nowMs);
    if (action !== "wait") timeByAction[action] = nowMs;
  }
  return timeByAction;
}

test.each([
  { activeUntilMs: 0, hold: 300, goAway: 600 },
  { activeUntilMs: 500, hold: 800, goAway: 1_100 },
  { activeUntilMs: 1_200, hold: 1_000, goAway: 1_500 },
  { activeUntilMs: Infinity, hold: 1_000, goAway: 2_000 },
])(
  "with requests until $activeUntilMs ms, streams are held at $hold ms and the GOAWAY is due at $goAway ms",
  ({ activeUntilMs, ...times }) => expect(actionsOf(activeUntilMs)).toEqual(times),
);

test.each([
  { client: "responds promptly", ackMs: () => 50, hold: 700, goAway: 1_050 },
  {
    client: "stalls while served",
    ackMs: (n: number) => (n === 1 ? 2_000 : 50),
    hold: 2_650,
    goAway: 3_000,
  },
  {
    client: "stalls while held",
    ackMs: (n: number) => (n === 3 ? 2_000 : 50),
    hold: 700,
    goAway: 3_350,
  },
  { client: "is always slow", ackMs: () => 600, hold: 6_000, goAway: 6_300 },
  { client: "never responds", ackMs: () => Infinity, hold: 6_000, goAway: 6_300 },
])(
  "with PINGs to a client that $client, the GOAWAY is due at $goAway ms",
  ({ ackMs, hold, goAway }) => {
    const schedule = new GoAwaySchedule(0, { canPing: true });
    const timeByAction: Record<string, number> = {};
    let pings = 0;
    for (let nowMs = 0; nowMs < 10_000 && timeByAction["goAway"] === undefined; nowMs += 50) {
      if (nowMs - ackMs(pings) === timeByAction["ping"]) schedule.recordPingAck(nowMs);
      const action = schedule.step(nowMs);
      timeByAction[action] = nowMs;
      if (action === "ping") pings += 1;
    }
    expect(timeByAction).toMatchObject({ hold, goAway });
  },
);
