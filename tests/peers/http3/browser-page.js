/**
 * The browser scenarios, as the script of a page. They run concurrently, and each calls `pause` once in its
 * middle, where the test can upgrade the edge. `browser-machine.ts` serves the paths.
 */
const { document, location, Image } = globalThis;

const SCENARIOS = {
  async "many resources load during a download"(pause) {
    Object.assign(document.createElement("a"), { href: "/open/download", download: "" }).click();
    const before = await loadImages("before");
    await pause();
    return before + (await loadImages("after"));
  },
  async "an upload is accepted"(pause) {
    const done = summarize(upload("/open/held/accepted", 3e6));
    await text("/open/await/accepted");
    await pause();
    return done;
  },
  async "the machine rejects an upload"(pause) {
    const done = summarize(upload("/open/held/rejected", 3e6));
    await text("/open/await/rejected");
    await pause();
    return done;
  },
  async "the edge rejects an upload"(pause) {
    await pause();
    return (await upload("/open/upload", 4e6)).status;
  },
  async "an upload is cancelled"(pause) {
    const controller = new AbortController();
    const done = upload("/open/unread/cancelled", 3e6, controller.signal).catch(({ name }) => name);
    await text("/open/await/cancelled");
    await pause();
    controller.abort();
    return done;
  },
  // Large uploads have a separate app, because Chromium stops using HTTP/3 for their hostname.
  async "a large upload is accepted"(pause) {
    const done = summarize(upload(urlOf("large", "/open/held/large"), 12e6));
    await text("/open/await/large");
    await pause();
    return done;
  },
  async "large uploads get early responses, and reach the machine once"(pause) {
    const statuses = [200, 403, 500];
    const send = (status) => upload(urlOf("large", `/open/early/${status}`), 6e6);
    const done = Promise.all(statuses.map((status) => summarize(send(status))));
    await Promise.all(statuses.map((status) => text(`/open/await/${status}`)));
    await pause();
    return done;
  },
  async "a paused download continues"(pause) {
    const reader = (await fetch("/open/file")).body.getReader();
    await pause();
    let length = 0;
    for (let read; !(read = await reader.read()).done;) length += read.value.length;
    return length;
  },
  async "an event stream stays open"(pause) {
    const source = new EventSource("/open/events");
    const next = () =>
      new Promise((resolve) => {
        source.onmessage = source.onerror = ({ data = "error" }) => resolve(data);
      });
    const first = await next();
    const second = next();
    await pause();
    const events = [first, await second];
    source.close();
    return events;
  },
  "requests without a body are not chunked": twice(() =>
    Promise.all(["DELETE", "OPTIONS", "PATCH"].map((method) => text("/open/framing", { method }))),
  ),
  "a long URL is rejected": twice(async () => (await fetch(`/open/${"a".repeat(20_000)}`)).status),
  "a very long URL ends only its own request": twice(
    async () => (await fetch(`/open/${"a".repeat(400_000)}`)).status,
  ),
  "basic authentication": twice(async () => {
    const headers = { authorization: `Basic ${btoa("ada:secret")}` };
    const denied = await fetch("/identity", { credentials: "omit" });
    return [denied.status, await summarize(fetch("/identity", { headers }))];
  }),
  "forward authentication": twice(async () => [
    (await fetch(urlOf("sso", "/identity"))).status,
    await summarize(fetch(urlOf("sso", "/identity?ticket"))),
  ]),
  "a required client certificate": twice(() => identify("required")),
  "an optional client certificate": twice(() => identify("optional")),
  "two apps on one certificate": twice(() =>
    Promise.all(["site", "other"].map((app) => text(urlOf(app, "/open/app")))),
  ),
};

/** Starts all scenarios, and resolves when each has paused or failed. */
globalThis.startScenarios = async () => {
  const resumed = Promise.withResolvers();
  const runs = Object.entries(SCENARIOS).map(([name, run]) => {
    const paused = Promise.withResolvers();
    const pause = () => {
      paused.resolve();
      return resumed.promise;
    };
    const result = run(pause).catch(String);
    return {
      paused: Promise.race([paused.promise, result]),
      entry: result.then((value) => [name, value]),
    };
  });
  globalThis.finishScenarios = async () => {
    resumed.resolve();
    return Object.fromEntries(await Promise.all(runs.map(({ entry }) => entry)));
  };
  await Promise.all(runs.map(({ paused }) => paused));
};

/** Returns the HTTP version with which a request reaches an app. */
globalThis.versionOf = (app) => text(urlOf(app, "/open/version"), { credentials: "include" });

globalThis.post = (url, length) => summarize(upload(url, length)).catch(({ name }) => name);

globalThis.identify = identify;

/** Starts endless responses concurrently, and returns the number that have begun. */
globalThis.openStreams = async (count) => {
  const controller = new AbortController();
  const open = (_, at) => {
    // Firefox does not retry a POST, so the edge must serve those within twice the stream limit.
    const request = at % 2 === 0 || at > 180 ? {} : { method: "POST", body: "body" };
    return fetch(`/open/endless?${at}`, { ...request, signal: controller.signal });
  };
  const results = await Promise.allSettled(Array.from({ length: count }, open));
  controller.abort();
  const failed = results.flatMap(({ status }, at) => (status === "rejected" ? [at] : []));
  if (failed.length > 0) throw new Error(`these requests failed: ${failed.join()}`);
  return results.filter(({ value }) => value.ok).length;
};

/** Returns a scenario that runs a step before and after its pause. */
function twice(step) {
  return async (pause) => {
    const before = await step();
    await pause();
    return [before, await step()];
  };
}

function urlOf(app, path) {
  return location.origin.replace("site", app) + path;
}

async function text(url, options) {
  return (await fetch(url, options)).text();
}

async function summarize(fetched) {
  const response = await fetched;
  return `${response.status} ${await response.text()}`;
}

function upload(url, length, signal) {
  return fetch(url, { method: "POST", body: new Blob([new Uint8Array(length)]), signal });
}

function identify(app) {
  return summarize(fetch(urlOf(app, "/open/identity"), { credentials: "include" }));
}

async function loadImages(group) {
  const load = (at) =>
    new Promise((resolve) => {
      const image = Object.assign(new Image(), { src: `/open/image?${group}${at}` });
      image.onload = image.onerror = () => resolve(image.naturalWidth > 0);
    });
  return (await Promise.all(Array.from({ length: 60 }, (_, at) => load(at)))).filter(Boolean)
    .length;
}
