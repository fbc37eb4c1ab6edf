/**
 * Entry point of the supervisor process: `node watchdog/supervisor/main.ts <effective config
 * file>`. The supervisor imports no npm packages.
 */
import { writeText } from "../write-line.ts";
import { EXIT } from "./exit-codes.ts";
import { startListeningAndLog } from "./held-sockets.ts";
import { readSupervisorConfig } from "./supervisor-config.ts";

async function main(configPath: string | undefined): Promise<number> {
  if (configPath === undefined) {
    writeText(2, "usage: node watchdog/supervisor/main.ts <effective config file>\n");
    return EXIT.config;
  }
  const config = readSupervisorConfig(configPath);
  if (!config.ok) {
    writeText(2, `patina: ${config.error}\n`);
    return EXIT.config;
  }
  // Open the sockets while the rest of the code is loading.
  const listening = startListeningAndLog(config.value);
  const { runSupervisor } = await import("./supervisor.ts");
  const code = await runSupervisor(config.value, configPath, { listening });
  // After an early failure, the log may not have its thread yet.
  await listening;
  return code;
}

// Exit explicitly, because the thread that holds the sockets never terminates.
process.exit(await main(process.argv[2]));
