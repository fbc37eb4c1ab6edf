/** Adds the manual's styles to the default theme. VitePress requires this file name. */
import "./manual.css";

export { default } from "vitepress/theme-without-fonts";
