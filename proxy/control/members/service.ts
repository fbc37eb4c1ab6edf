/** Lets the routes of other services send API requests to the cluster's members. */
import type { Caller, Members } from "../member-api.ts";
import type { ControlService, ServiceRole } from "../service.ts";
import { MemberClient } from "./member-client.ts";
import { type HostLives, MemberDirectory } from "./member-directory.ts";
import { MemberSessions } from "./member-sessions.ts";

export const HOST_LIVES_ROLE: ServiceRole<{ readonly hosts: HostLives }> = { name: "expiry" };

/** The `forwardTo` of a write whose rows have no owner. One member makes all such writes, so they are ordered. */
export function toCoordinator(request: Caller, _state: unknown, members: Members): Promise<string> {
  return members.coordinator(request);
}

export const MEMBERS_SERVICE: ControlService<Members> = {
  name: "members",
  start({ config, replica, find }) {
    const findLives = () => find(HOST_LIVES_ROLE)?.hosts;
    const directory = new MemberDirectory(config.replica.node, replica, findLives);
    // The sessions outlive the service, so that requests can finish while the API closes.
    return new MemberClient(directory, new MemberSessions(replica), replica);
  },
};
