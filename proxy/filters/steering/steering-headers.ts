/** Lets trusted clients choose a region or a machine with request headers. It runs on every edge. */
import { RegionLists } from "#routing/pick/region-lists.ts";
import { CONTINUE, defineFilter, type Filter, type FilterThread } from "../../exchange/filter.ts";
import { NAME, namesOf } from "../../http/core/header-names.ts";

interface Config {
  readonly region_groups: Readonly<Record<string, readonly string[]>>;
}

export const steeringHeaders = defineFilter({
  name: "steering headers",
  settings: {},
  onInvalid: "ignore",
  compile: (_settings, thread: FilterThread<Config>) => thread.once(createFilter),
});

function createFilter({ config }: FilterThread<Config>): Filter {
  const regions = new RegionLists(config.region_groups);
  return {
    onlyRequestsWith: NAME.steering,
    onRequest(request) {
      if (!request.peer.isTrusted) return CONTINUE;
      if (request.isRerouted) {
        // The new route takes priority, also at an edge of another region.
        for (const name of namesOf(NAME.steering)) request.removeHeader(name);
        return CONTINUE;
      }
      const valueOf = (own: string, fly: string): string =>
        request.headerValues(own).join() || request.headerValues(fly).join();
      const forced = valueOf("patina-force-region", "fly-force-region");
      const steering = regions.force(request.steering, forced);
      const preferred = regions.read(valueOf("patina-prefer-region", "fly-prefer-region"));
      request.steering = {
        ...steering,
        preferredRegions: [...preferred, ...steering.preferredRegions],
        forcedMachine: valueOf("patina-force-machine", "fly-force-instance-id"),
        preferredMachine: valueOf("patina-prefer-machine", "fly-prefer-instance-id"),
        machineTag: preferred.length > 0 ? -1 : steering.machineTag,
      };
      return CONTINUE;
    },
  };
}
