/** Lists the demo's hosts and machines. */
import { CACHED_MACHINE } from "./cached-app.ts";
import { CANARY_MACHINES } from "./canary.ts";
import { PLACES } from "./geography.ts";
import type { HostSpec } from "./host-config.ts";
import { OVERFLOW_MACHINES } from "./overflow.ts";
import { PROTECTED_MACHINE, REBUILT_POP } from "./rebuilt-edge.ts";
import { GRANTED_MACHINE, RESTRICTED_HOST } from "./restricted-host.ts";
import { SLEEPING_MACHINE } from "./sleeping-app.ts";

/** The hosts that start before the tour, in three regions. */
export const FIRST_HOSTS: readonly HostSpec[] = [
  { name: "ams-worker", kind: "worker", place: PLACES.ams },
  { name: "iad-worker", kind: "worker", place: PLACES.iad },
  { name: "nrt-worker", kind: "worker", place: PLACES.nrt },
  { name: "ams-pop", kind: "edge", place: PLACES.ams },
  { name: "iad-pop", kind: "edge", place: PLACES.iad },
  { name: "nrt-pop", kind: "edge", place: PLACES.nrt },
];

/** All of the demo's hosts, including those that a step starts. */
export const HOSTS: readonly HostSpec[] = [
  ...FIRST_HOSTS,
  { name: "syd-pop", kind: "edge", place: PLACES.syd },
  RESTRICTED_HOST,
  REBUILT_POP,
];

/** The demo's machines. All but the first two are published during the tour. */
export const MACHINES = [
  { id: "hello-ams", workerName: "ams-worker" },
  { id: "hello-nrt", workerName: "nrt-worker" },
  { id: "hello-iad", workerName: "iad-worker" },
  ...OVERFLOW_MACHINES,
  SLEEPING_MACHINE,
  ...CANARY_MACHINES,
  CACHED_MACHINE,
  GRANTED_MACHINE,
  PROTECTED_MACHINE,
] as const;
