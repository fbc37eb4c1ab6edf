/** Entry point of the thread that writes the process log. */
import { writeProcessLog } from "./log-writer.ts";

writeProcessLog();
