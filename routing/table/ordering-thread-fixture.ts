/**
 * Worker thread for `table-ordering.test.ts`. It reads the routing table in every way that other threads do,
 * applies random changes in the middle of those reads, and posts the unordered loads.
 */
import { parentPort, workerData } from "node:worker_threads";
import * as fc from "fast-check";
import type { DirectoryReader } from "../directory/directory-reader.ts";
import type { RowChange, StreamNumber } from "../types.ts";
import { RaceDetector } from "./race-detector-fixture.ts";
import type { TableReader } from "./table-reader.ts";

export interface OrderingRun {
  readonly seed: number;
  readonly changes: number;
  /** The processor for which `loadAcquire` is selected. */
  readonly arch: "arm64" | "x64";
}

const run = workerData as OrderingRun;
// The table's modules read `process.arch` when they load.
Object.defineProperty(process, "arch", { value: run.arch });
const { VERSION_ROW } = await import("#model/rows/machine-version.ts");
const directories = await import("../directory/directory-reader.ts");
const { RoutingTable } = await import("../routing-table.ts");
const { changeAmong, changeOf, HOSTS, id, SIZE, WATERMARK } =
  await import("../table-changes-fixture.ts");
const { appRouteOf } = await import("./app-routes.ts");
const { allocateSharedTable, attachReader, planOfReader } = await import("./shared-table.ts");

const APPS = ["a0", "a1", "a2"];
const HERE = { region: "ams", node: "n0", coordinates: { latitude: 52, longitude: 5 } };

type StreamChange = readonly [RowChange, StreamNumber];

/** Generates the usual changes, and rows with rare strings, which are new to the string pool. */
function changes(): fc.Arbitrary<StreamChange> {
  const rare = fc.tuple(fc.nat(2), id("text", 1_000), fc.nat(80));
  const local = rare.chain(([index, text, latitude]) => {
    const node = `n${index}`;
    const app = `a${index}`;
    const machine = `m${index}`;
    const version = { machine_id: machine, ...VERSION_ROW, status: text };
    const place = { region: text, latitude, longitude: latitude };
    return fc.constantFrom(
      changeOf("nodes", [node], { id: node, actor_id: text, kind: "worker", ...place }),
      changeOf("checks", [machine, VERSION_ROW.service, VERSION_ROW.name], version),
      changeOf("apps", [app], { id: app, settings: `{"auto_start_machines":true,"routes":[]}` }),
    );
  });
  const regions = fc
    .tuple(id("a", 3), id("r", 2), fc.nat(2))
    .map(([app_id, region, room]) =>
      changeOf("patina_region_apps", [app_id, region], { app_id, region, room: BigInt(room) }),
    );
  return fc.oneof(
    { weight: 8, arbitrary: fc.tuple(changeAmong(4), fc.constant(0 as const)) },
    { weight: 2, arbitrary: fc.tuple(local, fc.constant(0 as const)) },
    { weight: 1, arbitrary: fc.tuple(regions, fc.constant(1 as const)) },
  );
}

function readRoutes(reader: TableReader): void {
  const routes = APPS.flatMap((app) => [appRouteOf(app), appRouteOf(app, "admin")]);
  for (const host of [...HOSTS, ...routes]) {
    reader.pick(host, [], 0);
    reader.routeOf(host);
    reader.appOf(host);
    reader.serviceOf(host);
    reader.settingsOf(host);
    reader.candidates(host, 0);
    reader.dormantMachines(host, 0);
    reader.eachService(host, () => undefined);
  }
}

function readDirectory(directory: DirectoryReader): void {
  directory.begin();
  directory.tenantAt("192.0.2.1");
  for (const app of APPS.map((name) => directory.findApp(name)).filter((one) => one !== 0)) {
    const revision = directory.revisionOf(app);
    directory.groupOf(app);
    for (const machine of directory.machinesOf(app)) {
      const services = machine.services.map(({ name, protocol, ip }) => [name, protocol, ip]);
      JSON.stringify([machine.id, machine.region, services]);
    }
    directory.hasChanged(app, revision);
  }
  directory.end();
}

const shared = allocateSharedTable({ ...SIZE, bytesMax: 2 ** 17, readers: 3 });
const table = new RoutingTable({ standpoint: HERE, shared, hasDirectory: true });
const detector = new RaceDetector(shared.memory);
const reader = detector.attach(() => attachReader(planOfReader(shared, 1)));
const directory = detector.attach(
  () => new directories.DirectoryReader(planOfReader(shared, 2), HERE),
);
const steps = await fc.sample(fc.tuple(changes(), fc.nat(40)), {
  seed: run.seed,
  numRuns: run.changes,
});
let loadsUntilChange = 0;
detector.beforeLoad = () => {
  while (loadsUntilChange === 0 && steps.length > 0) {
    const [[change, stream], loads] = steps.pop() as (typeof steps)[number];
    detector.write(() =>
      table.apply({ kind: "rows", rows: [change], watermark: WATERMARK }, stream),
    );
    loadsUntilChange = loads < 25 ? 0 : loads - 25;
  }
  loadsUntilChange -= 1;
};
while (steps.length > 0) {
  readRoutes(reader);
  readDirectory(directory);
}
parentPort?.postMessage([...detector.races].toSorted());
