/** Determines the user's access, and asks for a token if the API requires one. */
import { h, type ComponentChild, type ComponentChildren } from "preact";
import { useCallback, useEffect, useRef, useState } from "preact/hooks";
import type { Whoami } from "../api-schemas.ts";
import { code, notice } from "./components/elements.ts";
import { ApiError, callApi, storedToken, storeToken } from "./data/api-client.ts";
import { capitalize } from "./data/format.ts";
import { Shell } from "./shell.ts";

type Session =
  | { readonly kind: "checking" }
  | { readonly kind: "unavailable"; readonly message: string }
  | { readonly kind: "signedOut"; readonly message: string | null }
  | { readonly kind: "signedIn"; readonly whoami: Whoami };

export function Login(): ComponentChild {
  const [session, setSession] = useState<Session>({ kind: "checking" });
  const resume = (): void => void resumeSession().then(setSession);
  useEffect(resume, []);
  const signOut = useCallback((message: string | null) => {
    storeToken(null);
    document.title = "Patina";
    setSession({ kind: "signedOut", message });
  }, []);
  switch (session.kind) {
    case "checking":
      return null;
    case "unavailable":
      return panel(
        notice("critical", session.message),
        h("button", { class: "button", onClick: resume }, "Try again"),
      );
    case "signedOut":
      return h(TokenForm, { message: session.message, onSession: setSession });
    case "signedIn":
      if (session.whoami.kind === "edge") return h(Shell, { whoami: session.whoami, signOut });
      return panel(
        notice(
          "warning",
          "This API has no routing table. Open the dashboard at an edge's ",
          code("api.addr"),
          ".",
        ),
      );
  }
}

function TokenForm(props: {
  readonly message: string | null;
  readonly onSession: (session: Session) => void;
}): ComponentChild {
  const input = useRef<HTMLInputElement>(null);
  useEffect(() => input.current?.focus(), []);
  const onSubmit = (event: Event): void => {
    event.preventDefault();
    void signIn(input.current?.value.trim() ?? "").then(props.onSession);
  };
  return panel(
    props.message !== null && notice("critical", props.message),
    h(
      "form",
      { onSubmit },
      h(
        "label",
        { class: "field" },
        h("span", null, "API token"),
        // The input has no name, so that a form submission could not contain the token.
        h("input", { ref: input, type: "password", required: true, autocomplete: "off" }),
      ),
      h("button", { class: "button primary", type: "submit" }, "Sign in"),
    ),
    h(
      "p",
      { class: "muted" },
      "Use the token from ",
      code("patina tokens admin"),
      " or ",
      code("patina tokens create"),
      ". It is stored only in this tab.",
    ),
  );
}

function panel(...children: ComponentChildren[]): ComponentChild {
  const title = h(
    "h1",
    { class: "brand" },
    h("img", { src: "assets/icon.svg", alt: "" }),
    "Patina",
  );
  return h("main", { class: "login" }, h("div", { class: "card" }, title, ...children));
}

/** Tries the stored token, or no token, which is enough for an API without authentication. */
async function resumeSession(): Promise<Session> {
  try {
    return { kind: "signedIn", whoami: await callApi<Whoami>("whoami") };
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.status !== 401) return { kind: "unavailable", message: capitalize(error.message) };
    const message = storedToken() === null ? null : "The token has expired or was revoked.";
    storeToken(null);
    return { kind: "signedOut", message };
  }
}

async function signIn(token: string): Promise<Session> {
  // A header cannot contain other characters, and `fetch` would report them as a network error.
  if (!/^[ -~]+$/.test(token)) return { kind: "signedOut", message: REJECTED };
  try {
    const whoami = await callApi<Whoami>("whoami", { token });
    storeToken(token);
    return { kind: "signedIn", whoami };
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    const message = error.status === 401 ? REJECTED : capitalize(error.message);
    return { kind: "signedOut", message };
  }
}

const REJECTED = "This edge does not accept the token.";
