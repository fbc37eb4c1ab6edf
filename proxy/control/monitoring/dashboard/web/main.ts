/**
 * Entry point of the dashboard, which runs in the browser. Files in this directory may import each
 * other, Preact and uPlot, and only types from the rest of Patina.
 */
import { h, render } from "preact";
import { startTheme } from "./data/theme.ts";
import { Login } from "./login.ts";

startTheme();
render(h(Login, null), document.body.appendChild(document.createElement("div")));
