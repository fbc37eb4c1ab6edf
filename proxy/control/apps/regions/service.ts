/** Serves the number of apps in each region, on both APIs of an edge. */
import { sendJson } from "#replica/api/server/api-request.ts";
import { callTopic, ThreadBus } from "../../../threads/thread-bus.ts";
import { pageOf } from "../../list-pages.ts";
import type { ControlService } from "../../service.ts";
import { AppCounts, type RegionApps } from "./app-counts.ts";

export const REGIONS_SERVICE: ControlService<Pick<AppCounts, "read">> = {
  name: "regions",
  routes: [
    {
      method: "GET",
      path: "/v1/regions",
      needsRows: false,
      allow: { read: ["after", "limit"] },
      async handle({ response, url }, counts) {
        const order = { keyOf: ({ region }: RegionApps) => region };
        const { items, ...next } = pageOf(await counts.read(), url.searchParams, order);
        sendJson(response, 200, { regions: items, ...next });
      },
    },
  ],
  describe: () => import("./operations.ts"),
  start({ config, mode, cluster, replica, resources }) {
    if (mode !== "edge") return null;
    if (cluster !== "global" && config.global === undefined)
      return { read: () => Promise.resolve([]) };
    const bus = resources.use(new ThreadBus(config));
    if (cluster !== "global") {
      const call = bus.caller(COUNT_APPS, COUNT_TIMEOUT_MS);
      return { read: () => call(null) };
    }
    const counts = new AppCounts(replica.store);
    resources.defer(() => counts.stop());
    bus.serve(COUNT_APPS, () => counts.read());
    return { read: () => counts.read() };
  },
};

const COUNT_APPS = callTopic<null, RegionApps[]>("count-region-apps");
/** The first count reads every row. */
const COUNT_TIMEOUT_MS = 30_000;
