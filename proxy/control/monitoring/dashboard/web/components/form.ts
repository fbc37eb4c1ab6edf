/** Forms whose values go into the URL, so that the result can be linked. */
import { h, type ComponentChild, type ComponentChildren } from "preact";

interface FieldOptions {
  readonly label: string;
  readonly name: string;
  /** The initial value. */
  readonly value?: string | null;
  readonly placeholder?: string;
  readonly type?: "text" | "datetime-local" | "textarea";
  /** Makes the field a drop-down list, with the label of each value. */
  readonly choices?: Readonly<Record<string, string>>;
  readonly isWide?: boolean;
  readonly isNarrow?: boolean;
  readonly isRequired?: boolean;
}

/** Renders a form that navigates to the link that `hrefFor` builds from its trimmed values. */
export function linkForm(
  hrefFor: (valueOf: (name: string) => string) => string,
  ...children: ComponentChildren[]
): ComponentChild {
  const onSubmit = (event: Event): void => {
    event.preventDefault();
    const values = new FormData(event.currentTarget as HTMLFormElement);
    location.assign(hrefFor((name) => ((values.get(name) ?? "") as string).trim()));
  };
  return h("form", { class: "fields", onSubmit }, ...children);
}

export function field(options: FieldOptions): ComponentChild {
  const { label, name, placeholder, type = "text", choices, isWide, isRequired } = options;
  const value = options.value ?? "";
  // The key resets the control when the URL changes, and lets live updates leave typed text alone.
  const common = { key: value, name, required: isRequired };
  const text = { ...common, defaultValue: value, placeholder, spellcheck: false };
  const option = ([one, title]: [string, string]) =>
    h("option", { value: one, defaultSelected: one === value }, title);
  const control = choices
    ? h("select", common, Object.entries(choices).map(option))
    : type === "textarea"
      ? h("textarea", { ...text, rows: 2 })
      : h("input", { ...text, type, step: 1, autocomplete: "off", autocapitalize: "none" });
  const width = isWide ? " wide" : options.isNarrow ? " narrow" : "";
  return h("label", { class: `field${width}` }, h("span", null, label), control);
}

export function submitButton(text: string, style: "primary" | "plain" = "plain"): ComponentChild {
  return h("button", { type: "submit", class: `button ${style}` }, text);
}
