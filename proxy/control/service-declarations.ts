/**
 * The facts about a control service that code outside the replica's thread needs. The main thread
 * allocates the metrics and opens the database, and commands choose exit codes and convert backups.
 *
 * Every command loads the `declarations.ts` of every service, so that file may import only types.
 */
import type { ErrorKind } from "#base/errors.ts";
import type { MetricDeclaration } from "#base/shared-memory/metric-slots.ts";
import type { ExitMeaning } from "#watchdog/supervisor/exit-codes.ts";

export interface ServiceDeclarations {
  /** Every host exports these metrics. They stay at 0 if it does not run the service. */
  readonly metrics?: readonly MetricDeclaration[];
  /** The service's errors, by code. */
  readonly errors?: Readonly<Record<string, ServiceError>>;
  /** Every replica has these tables, even if it does not run the service. */
  readonly tables?: readonly ServiceTable[];
}

export interface ServiceError extends ErrorKind {
  /** The status of the API's response. Omit it if the error never reaches an API client. */
  readonly httpStatus?: number;
  /** The exit code of a command or process that fails with the error. The default is `internal`. */
  readonly exit?: ExitMeaning;
}

/** A replicated table. */
export interface ServiceTable {
  /** It starts with `patina_`, so that it does not collide with an operator's table. */
  readonly name: string;
  /** The file `NAME.sql`, which creates the table and its indexes. */
  readonly schema: URL;
  /** Whether every write is broadcast ahead of other changes, like the columns in `replica.urgent`. */
  readonly isUrgent: boolean;
}
