import { expect, test } from "vitest";
import { SAVING } from "./drain-message.ts";
import { EdgeReports, type EdgeReportsOptions } from "./edge-reports.ts";

const POLL = { machineId: "m", cordonedAtMs: 2 };

test.each([true, false])(
  "an edge confirms only after its one save has ended, and reports whether it has succeeded (%s)",
  async (isSaved) => {
    const { reports, saves } = createEdge({ inFlight: 0, streams: 0 });
    expect(await reports.report(POLL)).toMatchObject({ inFlight: null, reason: SAVING });
    saves[0]!(isSaved);
    expect(await reports.report(POLL)).toMatchObject({ inFlight: 0, isUnsaved: !isSaved });
    expect(saves).toHaveLength(1);
  },
);

test("an edge reports that only streams remain after a save, and never while another request is open", async () => {
  const count = { inFlight: 3, streams: 2 };
  const { reports, saves } = createEdge(count);
  expect(await reports.report(POLL)).toMatchObject({ inFlight: 3, hasOnlyStreams: false });
  count.inFlight = 2;
  expect(await reports.report(POLL)).toMatchObject({ reason: SAVING });
  saves[0]!(true);
  expect(await reports.report(POLL)).toMatchObject({ inFlight: 2, hasOnlyStreams: true });
});

test("an edge whose store is stalled still reports why it cannot route to a machine", async () => {
  const reports = new EdgeReports({
    queryEdge: ({ kind }: { kind: string }) =>
      kind === "obstacle" ? Promise.resolve({ reason: "unknown" }) : new Promise(() => undefined),
  } as unknown as EdgeReportsOptions);
  const report = await reports.report({ ...POLL, goal: "routed" });
  expect(report).toMatchObject({ inFlight: null, reason: "unknown" });
});

function createEdge(count: { inFlight: number; streams: number }) {
  const saves: ((isSaved: boolean) => void)[] = [];
  const reports = new EdgeReports({
    store: { getObject: () => Promise.resolve({ cordonedAtMs: 2 }) },
    countInFlight: () => Promise.resolve(count),
    queryEdge: () => new Promise((resolve) => saves.push(resolve)),
  } as unknown as EdgeReportsOptions);
  return { reports, saves };
}
