/** The tour's download, which passes through the relay of a worker host whose agent is killed. */
import { request } from "undici";
import { loopback } from "./host-config.ts";
import { eventually, type Platform } from "./platform.ts";

export function survivingDownloadStep(platform: Platform) {
  return {
    title: "a download survives the death of its worker host's agent",
    happens:
      "Edges reach machines over mutual TLS, through a relay on each worker host. During a download" +
      " from ams-pop, the agent of the machine's host is killed with SIGKILL.",
    watch: "the download completes, and the supervisor starts a new agent.",
    run: () => killAgentDuringDownload(platform, "ams-pop"),
  };
}

async function killAgentDuringDownload(
  platform: Platform,
  pop: string,
): Promise<{ facts: string[]; faults: string[] }> {
  const url = `http://${loopback(platform.host(pop).httpPort)}/download`;
  const { headers, body } = await request(url, { headers: { host: platform.hostname } });
  const { id, workerName } = platform.machine(String(headers["x-machine"]));
  const killedPid = platform.agentPidOf(workerName);
  let killedAtBytes = 0;
  let bytes = 0;
  for await (const chunk of body) {
    bytes += (chunk as Buffer).length;
    if (killedAtBytes > 0 || bytes < KILL_AFTER_BYTES) continue;
    killedAtBytes = bytes;
    process.kill(killedPid, "SIGKILL");
  }
  const facts = [
    `the agent of ${workerName} was killed after ${mibOf(killedAtBytes)} MiB`,
    `${pop} received ${mibOf(bytes)} of ${mibOf(Number(headers["content-length"]))} MiB from ${id}`,
  ];
  const faults: string[] = [];
  if (bytes !== Number(headers["content-length"])) faults.push("the download is incomplete");
  const isReplaced = async (): Promise<boolean> => platform.agentPidOf(workerName) !== killedPid;
  if (!(await eventually(isReplaced, () => true))) faults.push(`${workerName} has no new agent`);
  const sql = `SELECT address FROM services WHERE machine_id = '${id}'`;
  const address = String(await platform.read(workerName, sql));
  if (!address.includes(" via ")) faults.push(`${id} is not relayed: ${address}`);
  return { facts, faults };
}

function mibOf(bytes: number): string {
  return (bytes / 2 ** 20).toFixed(1);
}

const KILL_AFTER_BYTES = 2 ** 20;
