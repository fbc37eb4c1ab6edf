/** Mirrors an existing Corrosion agent into the replica, if that agent is the host's data source. */
import type { MirroredRow } from "#replica/corrosion/corrosion-mirror.ts";
import type { ControlService } from "../../service.ts";

export const CORROSION_SERVICE: ControlService = {
  name: "corrosion",
  async start({ config, replica, reportCurrent, log, metrics }) {
    const { engine, corrosion } = config.replica;
    if (engine !== "corrosion" || corrosion === undefined) return null;
    // Imported lazily, because the mirror and its HTTP client use several MiB.
    const { CorrosionMirror } = await import("#replica/corrosion/corrosion-mirror.ts");
    return await CorrosionMirror.start({
      corrosion,
      rowsOf: async (table) => {
        const rows: MirroredRow[] = [];
        for await (const event of replica.changes({ from: null, tables: [table] })) {
          if (event.kind === "caughtUp") break;
          if (event.kind !== "rows") continue;
          for (const { row } of event.rows) if (row !== null) rows.push(row);
        }
        return rows;
      },
      write: (statements) => replica.publish(statements),
      onCurrent: reportCurrent,
      log,
      metrics: {
        followed: metrics.gauge("patina_corrosion_followed_tables"),
        changes: metrics.counter("patina_corrosion_changes_total"),
        failures: metrics.counter("patina_corrosion_failures_total"),
        unconfirmed: metrics.gauge("patina_corrosion_doubted_rows"),
      },
    });
  },
};
