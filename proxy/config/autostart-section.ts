/**
 * Schema of the `[autostart]` section, which configures how this host starts and stops its
 * machines.
 */
import { z } from "zod";
import { milliseconds, webhookUrl } from "#replica/config-fields.ts";

const COMMAND_FORM = 'a program and its arguments, such as ["docker", "start", "{machine}"]';
const command = z
  .array(z.string(), COMMAND_FORM)
  .refine(
    ([program = ""]) => program !== "" && !/\{(?:machine|app)\}/.test(program),
    `${COMMAND_FORM}, with placeholders only in the arguments`,
  );

export const autostartSection = z
  .strictObject({
    start_command: command
      .optional()
      .describe(
        "Program and arguments that start a machine and then exit. No shell is used." +
          " `{machine}` and `{app}` are replaced with the IDs. If neither this nor" +
          " `start_url` is set, the host does not start machines.",
      ),
    stop_command: command
      .optional()
      .describe(
        "Program and arguments that stop a machine, in the same form as `start_command`." +
          " The program must exit once the machine has stopped. If neither this nor" +
          " `stop_url` is set, the host does not stop machines.",
      ),
    start_url: webhookUrl
      .optional()
      .describe(
        "URL that receives a JSON POST request to start a machine, as an alternative to" +
          " `start_command`. Credentials in the URL are sent with basic authentication.",
      ),
    stop_url: webhookUrl
      .optional()
      .describe(
        "URL that receives a JSON POST request to stop a machine, as an alternative to" +
          " `stop_command`.",
      ),
    timeout_ms: milliseconds
      .default(20_000)
      .describe(
        "Timeout for stopping a machine, and for starting one until it accepts connections." +
          " Keep it below the edges' `proxy.wake_timeout_ms`, so that waiting requests have" +
          " time to try another machine.",
      ),
  })
  .superRefine((section, context) => {
    const refuse = (key: string, message: string): void =>
      context.addIssue({ code: "custom", path: [key], message });
    for (const action of ["start", "stop"] as const) {
      if (section[`${action}_command`] && section[`${action}_url`]) {
        refuse(`${action}_command`, `either this or ${action}_url, not both`);
      }
    }
    if (
      (section.stop_command ?? section.stop_url) &&
      !(section.start_command ?? section.start_url)
    ) {
      refuse(
        "start_command",
        "this or start_url, because a host that stops machines must start them",
      );
    }
  });

export type AutostartConfig = z.output<typeof autostartSection>;
