/** The properties that the shell passes to every view. */
import type { Fleet, Whoami } from "../../api-schemas.ts";
import type { PageLocation } from "../data/location.ts";
import type { Resource } from "../data/resource.ts";

export interface ViewProps extends PageLocation {
  readonly whoami: Whoami;
  /** The shell polls the fleet, because it shows the number of problems in every view. */
  readonly fleet: Resource<Fleet>;
}
