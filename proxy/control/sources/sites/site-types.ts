/** Types and names that the modules which expand a site share. */
import type { DeclaredKind } from "../source-update.ts";

export type Path = readonly (string | number)[];
export type Fields = Readonly<Record<string, unknown>>;
export type Reject = (path: Path, text: string) => void;

export interface SiteObject {
  readonly kind: DeclaredKind;
  /** The object in its long form. */
  readonly value: Fields;
  /** Converts the path of one of the object's fields to the path at which the site defines it. */
  readonly sitePathOf: (field: Path) => Path;
  /** For a machine, the part of its ID that does not depend on its host. */
  readonly backendName?: string;
}

/** The app of a site, and the name of the host that publishes it. */
export interface SiteOwner {
  readonly app: string;
  readonly node: string;
  /** The site's field `node`, which is the default for its backends. */
  readonly namedNode?: unknown;
}

/** The service of the backends that have no name. */
export const MAIN_SERVICE = "web";
