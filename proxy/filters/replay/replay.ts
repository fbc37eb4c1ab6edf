/**
 * Implements `fly-replay`, with which a machine asks the edge to send the request somewhere else.
 *
 * Only the edge that the client is connected to replays. A gateway passes the machine's response back to that
 * edge, so the body is kept once, hops are counted in one place, and no attempt crosses two region borders.
 */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { appPattern } from "#model/settings/setting-syntax.ts";
import { bytes, flag, list } from "#model/settings/setting-values.ts";
import { RegionLists } from "#routing/pick/region-lists.ts";
import { CONTINUE, defineFilter, type Filter, type FilterThread } from "../../exchange/filter.ts";
import { addReplayParty } from "../../http/response-parties.ts";
import { NAME } from "../../http/core/header-names.ts";
import { REPLAY_SOURCE_HEADER } from "../../http/edge-headers.ts";
import { ReplayCache } from "./core/replay-cache.ts";
import { writeFields } from "./core/replay-header.ts";
import { REPLAY_ERRORS } from "./errors.ts";
import { readReplayResponse } from "./replay-response.ts";
import { Replayer } from "./replayer.ts";

interface Config {
  readonly region_groups: Readonly<Record<string, readonly string[]>>;
}

export const replay = defineFilter({
  name: "replay",
  settings: {
    replay: defineSetting(flag, { writers: ["token", "namespace"], label: "owned", syntax: null }),
    replay_body_bytes_max: defineSetting(bytes(2 ** 26), {
      writers: [],
      label: "owned",
      syntax: null,
    }),
    replay_from: defineSetting(
      list('app IDs, or "*"', (id) => id),
      { writers: ["token"], label: "owned", syntax: appPattern },
    ),
  },
  onInvalid: "ignore",
  errors: REPLAY_ERRORS,
  // An app that has turned replays off can still be the target of one, so the filter is never null.
  compile(settings, thread: FilterThread<Config>): Filter {
    const { replay: isOn = true, replay_body_bytes_max: bodyBytesMax = BODY_BYTES_MAX } = settings;
    const replayer = thread.once(createReplayer);
    return {
      keptBodyBytes: isOn ? bodyBytesMax : -1,
      onlyResponsesWith: NAME.replay,
      onRequest(request) {
        if (request.isRerouted) return replayer.steer(request);
        if (request.peer.isEdge === true) return replayer.followFirstEdge(request);
        return isOn ? replayer.followCache(request) : CONTINUE;
      },
      onResponse(request, response) {
        if (!isOn || response.status === 101) return CONTINUE;
        if (request.peer.isEdge === true) {
          response.addHeader(
            REPLAY_SOURCE_HEADER,
            writeFields({ machine: response.upstream.machineId }),
          );
          return CONTINUE;
        }
        const asked = readReplayResponse(response);
        if (asked === null) return CONTINUE;
        addReplayParty(request, response);
        return replayer.followResponse(request, asked, bodyBytesMax);
      },
      onError: (request, { code }) => replayer.fallBack(request, code),
    };
  },
});

function createReplayer(thread: FilterThread<Config>): Replayer {
  return new Replayer(thread, new ReplayCache(), new RegionLists(thread.config.region_groups));
}

/** Fits forms and API calls. Every body up to this size is copied, whether or not its app ever replays. */
const BODY_BYTES_MAX = 65_536;
