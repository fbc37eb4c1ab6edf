/** Checks the kinds of strings that only app settings have for the syntax of other proxies. */
import {
  allowing,
  headerName,
  plainName,
  sentHeader,
  sentText,
  type Syntax,
} from "./foreign-syntax.ts";
import { findPlaceholder, HEADER_PLACEHOLDER, SIGN_IN_PLACEHOLDER } from "./placeholders.ts";

/** A key such as `header:NAME` that identifies a client. */
export const clientKey: Syntax = (text, key) => {
  const [, source, name = ""] = /^(header|cookie):(.*)/.exec(text) ?? [];
  if (source !== undefined) return (source === "header" ? headerName : plainName)(name, key);
  return /remote|client_ip|^src$/.test(text)
    ? { effect: "the key is unknown", fix: 'write "ip" for the client\'s address' }
    : null;
};

/** A name that may end in a star. In `utm_.*`, the dot would be part of the prefix. */
export const namePrefix: Syntax = (text, key) => {
  const prefix = /^\^?([\w-]+)(?:\.[*+])?$/.exec(text)?.[1] ?? text;
  if (prefix === text) return plainName(text.replace(/\*$/, ""), key);
  const effect = `${JSON.stringify(text)} is not read as a regular expression`;
  return { effect, fix: `write "${prefix}*" to match a prefix` };
};

export const errorPage: Syntax = (html) => {
  const others = html.replaceAll(/\{\{ ?(?:status|reason|code|message|request_id|host) ?\}\}/g, "");
  const found = findPlaceholder(others) ?? /(?<![${])\{(?:status|url)\}/.exec(others)?.[0];
  if (found === undefined) return null;
  return {
    effect: `${JSON.stringify(found)} is not expanded`,
    fix: "the placeholders are {{status}}, {{reason}}, {{code}}, {{message}}, {{request_id}} and {{host}}",
  };
};

export const signInUrl: Syntax = (text, key) =>
  sentText(text.replaceAll(SIGN_IN_PLACEHOLDER, ""), key);

export const headerTemplate: Syntax = (text, key) =>
  sentText(text.replaceAll(HEADER_PLACEHOLDER, ""), key);

export const corsOrigin: Syntax = (text) =>
  /[,|^$(\\ ]/.test(text)
    ? {
        effect: "the value is not one origin",
        fix: "write a list with one entry for each origin, without regular expressions",
      }
    : null;

export const headerMap = [headerName, sentHeader] as const;
export const appPattern = allowing(/^(?:[\w.:-]+:)?\*$/, plainName);
export const corsHeaders = allowing(/^\*$/, headerName);
