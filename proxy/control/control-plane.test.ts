import { expect, test } from "vitest";
import { ControlPlane } from "./control-plane.ts";
import type { ControlService, HostContext } from "./service.ts";

const HOST = { config: {}, replica: { listen: () => Promise.resolve() } } as unknown as HostContext;

test("the control plane stops services in reverse order, and disposes their resources before stop", async () => {
  const events: string[] = [];
  const control = new ControlPlane();
  await control.start([recordingService("a", events), recordingService("b", events)], HOST);
  expect(events).toEqual([]);
  await control.stop({ leave: true });
  expect(events).toEqual(["dispose b", "stop b, leave true", "dispose a", "stop a, leave true"]);
});

test("the control plane disposes the resources of a service whose start fails", async () => {
  const events: string[] = [];
  const failing: ControlService = {
    name: "b",
    start({ resources }) {
      resources.defer(() => void events.push("dispose b"));
      throw new Error("the port is in use");
    },
  };
  const started = new ControlPlane().start([recordingService("a", events), failing], HOST);
  await expect(started).rejects.toThrow("the port is in use");
  expect(events).toEqual(["dispose b", "dispose a", "stop a, leave false"]);
});

function recordingService(name: string, events: string[]): ControlService {
  return {
    name,
    start({ resources }) {
      resources.defer(() => void events.push(`dispose ${name}`));
      return { stop: ({ leave }) => void events.push(`stop ${name}, leave ${leave}`) };
    },
  };
}
