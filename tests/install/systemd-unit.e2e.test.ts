/**
 * Follows the manual's systemd guide: runs every command except `systemctl`, then starts the
 * service as its unit files specify.
 *
 * systemd must be PID 1, so a small service manager replaces it. That manager binds the socket,
 * receives `sd_notify` messages, and applies the unit's user, environment, directories, limits and
 * file system protections. System call filters are not tested.
 */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import {
  builtCrsqlitePath,
  builtHttp3AddonPath,
  builtSqlDeadlinePath,
} from "../../bin/setup/paths.js";
import { LIMIT_MS } from "../support/request-fixture.ts";
import { canMount } from "../support/process-fixture.ts";
import { IS_FULL } from "../support/rounds.ts";
import { Sandbox } from "../support/sandbox-fixture.ts";
import { ROOT } from "../support/source-tree.ts";

const canTry = canMount() && existsSync("/usr/bin/systemd-notify");

// Runs only in the full suite, because it uses 15 seconds of CPU.
test.runIf(IS_FULL && canTry)(
  "the systemd guide produces a service that uses socket activation, reloads and stops cleanly",
  { timeout: 2 * LIMIT_MS },
  async () => {
    const sandbox = await Sandbox.open();
    onTestFinished(() => sandbox.close());
    const root = await sandbox.makeRoot("machine", "/");
    // Copy the prebuilt libraries, because building them takes a minute.
    const built = [builtCrsqlitePath(), builtSqlDeadlinePath()].map((path) => `'${path}'*`);
    await sandbox.run(`
      mkdir -p ${root}/opt/patina ${root}/var/cache/patina/http3
      mount --rbind '${ROOT}' ${root}/opt/patina
      cp -p ${built.join(" ")} ${root}/var/cache/patina/
      cp -p '${builtHttp3AddonPath()}'* ${root}/var/cache/patina/http3/`);
    const steps = commandsOf("docs/operations/systemd.md").filter(
      (line) => !line.startsWith("systemctl "),
    );
    const said = await sandbox.run(steps.join("\n"), { root });
    expect(said).toContain("patina.toml is valid");
    expect(said).not.toContain("would fail to start");
    // The threshold is ten times systemd's exposure score. A unit without sandboxing scores 96.
    const security = "systemd-analyze security --offline=true --threshold=20 patina.service";
    await sandbox.run(security, { root });

    const unit = new Unit(readFileSync(join(ROOT, "docs/examples/patina.service"), "utf8"));
    const service = sandbox.start(managerScript(unit), { root });
    const heard = (notice: string): Promise<void> => service.waitForOutput(notice);
    await heard("notice READY=1");
    expect((await sandbox.get("http://127.0.0.1/")).headers["patina-error"]).toBe("ROUTE_NO_APP");
    expect((await sandbox.get("http://127.0.0.1:9090/readyz")).status).toBe(200);
    await heard("notice WATCHDOG=1");
    const main = /^main (\d+)$/m.exec(service.output())?.[1] ?? "";
    await sandbox.run(unit.value("ExecReload").replace("$MAINPID", main), { root });
    await heard("notice RELOADING=1");
    await sandbox.run(`kill -TERM ${main}`, { root });
    await heard("notice STOPPING=1");
    expect(await service.code).toBe(0);
    expect(service.output()).not.toMatch(/"level":"error"/);
  },
);

/** The settings of a unit file. If a setting is repeated, the last one wins. */
class Unit {
  readonly #lines: readonly string[];

  constructor(text: string) {
    this.#lines = text.split("\n").filter((line) => /^\w+=/.test(line));
  }

  value(name: string): string {
    const line = this.#lines.findLast((each) => each.startsWith(`${name}=`));
    if (line === undefined) throw new Error(`the unit has no ${name}=`);
    return line.slice(name.length + 1);
  }
}

/** Returns the commands in a document's shell blocks, with continuation lines joined. */
function commandsOf(document: string): string[] {
  const text = readFileSync(join(ROOT, document), "utf8");
  const blocks = [...text.matchAll(/^```sh\n(.*?)^```$/gms)].map(([, block = ""]) => block);
  return blocks.join("").replaceAll("\\\n", " ").split("\n").filter(Boolean);
}

/**
 * Returns a script that starts the service on port 80, prints `main PID` and each notification, and
 * exits with the service's exit code.
 */
function managerScript(unit: Unit): string {
  const [user, state, cache] = ["User", "StateDirectory", "CacheDirectory"].map((name) =>
    unit.value(name),
  );
  expect(unit.value("ProtectHome")).toBe("true");
  expect(unit.value("ProtectSystem")).toBe("strict");
  // These mounts are visible only to the service.
  const start = `
    install -d -o ${user} -g ${unit.value("Group")} /var/lib/${state} /var/cache/${cache}
    for folder in /var/lib/${state} /var/cache/${cache}; do mount --bind $folder $folder; done
    for folder in /home /root /tmp; do mount -t tmpfs -o mode=1777 tmpfs $folder; done
    mount -o remount,ro,bind /
    cd ${unit.value("WorkingDirectory")}
    umask ${unit.value("UMask")}
    ulimit -n ${unit.value("LimitNOFILE")} || ulimit -n $(ulimit -Hn)
    exec env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/var/lib/patina LISTEN_PID=$$ LISTEN_FDS=1 \\
      LISTEN_FDNAMES=http NOTIFY_SOCKET=/run/notify WATCHDOG_USEC=1000000 ${unit.value("Environment")} \\
      setpriv --reuid ${user} --regid ${unit.value("Group")} --init-groups --no-new-privs \\
      --bounding-set=-all --inh-caps=-all ${unit.value("ExecStart")}`;
  // This uses Perl, which every Debian system has, because Node does not support Unix datagram
  // sockets.
  return `exec perl -e '
    use Socket; use POSIX ();
    $| = 1;
    # Sockets outlive exec.
    $^F = 255;
    socket(my $http, PF_INET, SOCK_STREAM, 0) or die $!;
    bind($http, sockaddr_in(80, INADDR_ANY)) && listen($http, 4096) or die $!;
    socket(my $notices, PF_UNIX, SOCK_DGRAM, 0) or die $!;
    bind($notices, sockaddr_un("/run/notify")) && chmod(0777, "/run/notify") or die $!;
    my $main = fork();
    if ($main == 0) {
      POSIX::dup2(fileno($http), 3);
      exec("unshare", "--mount", "bash", "-ec", $ARGV[0]) or die $!;
    }
    print "main $main\\n";
    $SIG{CHLD} = sub { waitpid($main, 0); POSIX::_exit($? >> 8 || $? & 127) };
    while (1) {
      defined(recv($notices, my $notice, 65536, 0)) or next;
      print "notice $_\\n" for split(/\\n/, $notice);
    }
  ' '${start.replaceAll("'", "'\\''")}'`;
}
