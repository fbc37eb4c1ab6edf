/** Starts and stops a list of control services, and connects their routes to the replica's API. */
import { assert } from "#base/errors.ts";
import type { ApiHandlers } from "#replica/api/server/api-server.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import type { ApiRoute } from "#replica/api/server/route-table.ts";
import { awaitMissingRows } from "./completeness-gate.ts";
import type { Members } from "./member-api.ts";
import { MEMBERS_SERVICE } from "./members/service.ts";
import type {
  ControlContext,
  ControlService,
  HostContext,
  ServiceHooks,
  ServiceKey,
  ServiceRequest,
} from "./service.ts";
import { SERVICE_ERRORS } from "./services.ts";
import { machinesOnlyError } from "./apps/objects/restricted-backend.ts";

export class ControlPlane {
  /** The instance of each service that has been started, or null if it does not run on this host. */
  readonly #instances = new Map<ControlService, ServiceHooks | null>();
  /** The same instances, by their services and by the roles of those. */
  readonly #instancesByKey = new Map<ServiceKey<object>, object | null>();
  /** The resources of each service, including one whose `start` has failed. */
  readonly #resources = new Map<ControlService, DisposableStack>();

  /**
   * Starts the services in order. After the last service that has routes, the API starts to listen and
   * the replica joins its cluster, so later services delay neither. On failure, stops the services and
   * rejects.
   */
  async start(services: readonly ControlService[], host: HostContext): Promise<void> {
    const find: ControlContext["find"] = (service) => this.find(service);
    const startAll = async (some: readonly ControlService[]): Promise<void> => {
      for (const service of some) {
        const resources = new DisposableStack();
        this.#resources.set(service, resources);
        const isSkipped = service.needsOwnName === true && host.replica.store.copyReason !== null;
        const instance = isSkipped ? null : await service.start({ ...host, find, resources });
        this.#instances.set(service, instance);
        for (const key of [service, ...(service.roles ?? [])])
          this.#instancesByKey.set(key, instance);
      }
    };
    const apiCount = services.findLastIndex(({ routes }) => routes !== undefined) + 1;
    try {
      await startAll(services.slice(0, apiCount));
      const { replica, config } = host;
      await replica.listen(apiHandlersOf(this.#instances, config.uplink !== undefined, replica));
      await startAll(services.slice(apiCount));
    } catch (error) {
      await this.stop({ leave: false });
      throw error;
    }
  }

  /** Returns a service's instance, or null if it does not run on this host. */
  find<State extends object>(key: ServiceKey<State>): State | null {
    const instance = this.#instancesByKey.get(key);
    assert(instance !== undefined, `the service ${key.name} must be earlier in the list`);
    return instance as State | null;
  }

  /** Like `find`, but also returns null while the host has not started the service yet. */
  findIfStarted<State extends object>(service: ControlService<State>): State | null {
    return this.#instances.has(service) ? this.find(service) : null;
  }

  /** Stops the services in reverse order, without letting a slow one delay the others. */
  async stop(options: { readonly leave: boolean }): Promise<void> {
    await Promise.all(
      [...this.#resources].toReversed().map(async ([service, resources]) => {
        resources.dispose();
        await this.#instances.get(service)?.stop?.(options);
      }),
    );
  }
}

/** Returns the routes of the services, bound to their instances, and the hooks of those instances. */
export function apiHandlersOf(
  instances: ReadonlyMap<ControlService, ServiceHooks | null>,
  isRestricted = false,
  replica?: ControlContext["replica"],
): ApiHandlers {
  const members = instances.get(MEMBERS_SERVICE) as Members | null | undefined;
  const routes = [...instances].flatMap(([service, instance]) =>
    (service.routes ?? []).map((route): ApiRoute => ({
      ...route,
      async forward(request) {
        if (!members || instance === null || route.forwardTo === undefined) return false;
        const authenticated = request as ServiceRequest;
        // HTTP/2 aborts a request whose body stays unread for five minutes, as that of a drain would.
        if (request.via.length > 0) await request.bodies.buffer(request.message);
        await members.catchUp(authenticated);
        const host = await route.forwardTo(authenticated, instance, members);
        if (host === null || host === members.self) return false;
        await members.forward(authenticated, host);
        return true;
      },
      handle: (request) => {
        if (isRestricted && service.needsMembership === true) throw machinesOnlyError();
        if (instance === null) throw new HttpProblem(404, "");
        // Every token comes from the `authenticate` hook of the tokens service.
        const authenticated = request as ServiceRequest;
        const handle = () => route.handle(authenticated, instance);
        if (replica?.completeness.isComplete !== false) return handle();
        return awaitMissingRows(route, authenticated, replica).then(handle);
      },
    })),
  );
  const hookOf = <Name extends "authenticate" | "admitWrite" | "traceRequest" | "findPage">(
    name: Name,
  ): ServiceHooks[Name] => {
    const hooks = [...instances.values()].flatMap((instance) =>
      instance?.[name] ? [instance] : [],
    );
    assert(hooks.length <= 1, `more than one service supplies ${name}`);
    return hooks[0]?.[name];
  };
  return {
    routes,
    errors: SERVICE_ERRORS,
    authenticate: hookOf("authenticate"),
    admitWrite: hookOf("admitWrite"),
    traceRequest: hookOf("traceRequest"),
    findPage: hookOf("findPage"),
  };
}
