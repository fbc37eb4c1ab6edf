/** Encodes the machine of a session for a client to send back, as `TAG.REGION`. */
import { tagOf } from "#routing/pick/steering.ts";

export interface SessionMachine {
  readonly machineId: string;
  readonly region: string;
}

export interface MachineLabel {
  readonly machineTag: number;
  readonly region: string;
}

export function writeLabel({ machineId, region }: SessionMachine): string {
  const tag = tagOf(machineId).toString(36);
  const withRegion = `${tag}.${region.toLowerCase()}`;
  return LABEL.test(withRegion) ? withRegion : `${tag}.`;
}

/** Returns null if the text is not a label. */
export function readLabel(text: string): MachineLabel | null {
  const [, tag, region = ""] = LABEL.exec(text) ?? [];
  return tag === undefined ? null : { machineTag: Number.parseInt(tag, 36), region };
}

const LABEL = /^([0-9a-z]{1,6})\.([\w.-]{0,64})$/;
