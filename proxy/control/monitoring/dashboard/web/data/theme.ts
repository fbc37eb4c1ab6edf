/** Selects the light or dark theme. The page follows the system until the user chooses the other. */
import { useEffect, useState } from "preact/hooks";

type Theme = "light" | "dark";

/** Sets the attribute that the style sheets read, now and whenever the system's theme changes. */
export function startTheme(): void {
  applyTheme();
  SYSTEM_DARK.addEventListener("change", applyTheme);
}

export function chooseTheme(theme: Theme): void {
  if (theme === systemTheme()) localStorage.removeItem(THEME_KEY);
  else localStorage.setItem(THEME_KEY, theme);
  applyTheme();
}

export function useTheme(): Theme {
  const [theme, setTheme] = useState(currentTheme);
  useEffect(() => {
    const update = (): void => setTheme(currentTheme());
    addEventListener(THEME_KEY, update);
    return () => removeEventListener(THEME_KEY, update);
  }, []);
  return theme;
}

function applyTheme(): void {
  document.documentElement.dataset["theme"] = currentTheme();
  dispatchEvent(new Event(THEME_KEY));
}

function currentTheme(): Theme {
  const chosen = localStorage.getItem(THEME_KEY);
  return chosen === "light" || chosen === "dark" ? chosen : systemTheme();
}

function systemTheme(): Theme {
  return SYSTEM_DARK.matches ? "dark" : "light";
}

const THEME_KEY = "patina-theme";
const SYSTEM_DARK = matchMedia("(prefers-color-scheme: dark)");
