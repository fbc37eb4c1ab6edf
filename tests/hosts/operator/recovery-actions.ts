/** The operator's actions after which a host accepts writes although it lacks the cluster's data. */
import { copyDisk, restoreDisk, wipeDisk } from "./disks.ts";
import type { Fleet } from "./fleet.ts";
import type { Host } from "./host.ts";

/** Reinstalls a host while its peers do not respond, and sends it deletes of its former objects. */
export async function reinstall(fleet: Fleet): Promise<void> {
  const host = pickJoiner(fleet);
  const others = fleet.hosts.filter((other) => other !== host);
  const writer = fleet.writerOf(host);
  await wipeDisk(fleet, host);
  await writer.pause();
  for (const other of others) other.signal("SIGSTOP");
  await host.start();
  const deletes = Promise.all(writer.deleteNewest());
  await fleet.run(0.2, 0.5);
  for (const other of others) other.signal("SIGCONT");
  fleet.trace(`# the peers of ${host.id} respond again`);
  await deletes;
  writer.resume();
}

/** Rolls two hosts back together. The hosts that have their later writes return only afterwards. */
export async function rollbackTwo(fleet: Fleet): Promise<void> {
  if (fleet.hosts.length < 3) {
    await (await fleet.addMember()).start();
    await fleet.converge();
    fleet.resumeWriters();
  }
  const pair = fleet.prng.sample(fleet.hosts, 2);
  const others = fleet.hosts.filter((host) => !pair.includes(host));
  const positions: number[] = [];
  for (const host of pair) positions.push(await copyDisk(fleet, host));
  await fleet.run(0.2, 0.5);
  await Promise.all(pair.map((host) => host.stop("SIGKILL")));
  for (const [at, host] of pair.entries())
    await restoreDisk(fleet, host, positions[at] ?? 0, others);
  await Promise.all(others.map((host) => host.stop("SIGTERM")));
  await Promise.all(pair.map((host) => host.start()));
  await fleet.run(0.2, 0.5);
  fleet.trace("# the other hosts return");
  await Promise.all(others.map((host) => host.start()));
}

/** Copies the disk of a host that has never had a peer, lets it join and write, and rolls it back. */
export async function rollbackEarly(fleet: Fleet): Promise<void> {
  const host = await fleet.addMember();
  const { bootstrap } = host;
  host.bootstrap = [];
  fleet.trace(`# ${host.id} starts without peers`);
  await host.start();
  await fleet.run(0.3, 0.6);
  await host.stop("SIGTERM");
  await fleet.writerOf(host).pause();
  const { position } = fleet.oracle;
  await host.copyDisk(`${host.dataFolder}.copy`);
  host.bootstrap = bootstrap;
  fleet.trace(`# the disk of ${host.id} was copied, and it joins`);
  await host.start();
  await fleet.converge();
  fleet.resumeWriters();
  await fleet.run(0.3, 0.8);
  await host.stop("SIGKILL");
  await restoreDisk(fleet, host, position);
  await host.start();
}

/** Stops every host with data while a new and a reinstalled host fetch a snapshot. */
export async function loseSource(fleet: Fleet): Promise<void> {
  const wiped = pickJoiner(fleet);
  const sources = fleet.hosts.filter((host) => host !== wiped);
  await wipeDisk(fleet, wiped);
  const writers = Object.keys((await sources[0]?.request({ kind: "dump" }))?.versions ?? {});
  const joiners = [wiped, await fleet.addMember()];
  const countStarts = (): number =>
    joiners.reduce(
      (sum, host) => sum + host.countLogged("snapshot-started") + host.countLogged("sync-finished"),
      0,
    );
  const before = countStarts();
  await Promise.all(joiners.map((host) => host.start()));
  await fleet.waitFor(async () => (countStarts() > before ? [] : ["no host has begun to join"]));
  await Promise.all(sources.map((host) => host.stop("SIGTERM")));
  fleet.trace("# the sources have stopped");
  await fleet.run(1, 1.5);
  for (const host of joiners) {
    const dump = await host.request({ kind: "dump" });
    if (dump?.isReady === true && writers.length > 0 && !writers.some((id) => id in dump.versions))
      throw new Error(`${host.id} is ready without any of the cluster's data`);
  }
  await Promise.all(sources.map((host) => host.start()));
}

/** Returns a host with bootstrap peers, which can therefore know that it lacks data. */
function pickJoiner(fleet: Fleet): Host {
  return fleet.prng.pick(fleet.hosts.slice(1)) as Host;
}
