export { Delays } from "../../local/delays.ts";
