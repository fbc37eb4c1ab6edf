/** Fills the regional databases, while the main thread fills the global one. */
import { workerData } from "node:worker_threads";
import { fill } from "../new-edge/filled-store.ts";
import { type Platform, type Region, regionalData } from "./platform-data.ts";

export interface FillPlan {
  readonly platform: Platform;
  readonly paths: ReadonlyMap<Region, string>;
}

const { platform, paths } = workerData as FillPlan;
for (const [region, path] of paths) fill(path, regionalData(region, platform));
