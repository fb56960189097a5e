import { join } from "node:path";
import type axe from "axe-core";
import type { Page } from "playwright-core";
import { expect } from "vitest";
import { REPOSITORY } from "./processes.ts";

export const SCREENS = { narrow: { width: 390, height: 844 }, wide: { width: 1360, height: 860 } };

/** Takes screenshots at both widths in both themes, and has axe check each width and each theme. The page needs axe's script. */
export async function inspect(name: string, shown: Page, isWhole = true): Promise<void> {
  const fullPage = isWhole && (await shown.locator("dialog").count()) === 0;
  for (const [screen, colorScheme] of [
    ["wide", "dark"],
    ["narrow", "light"],
    ["narrow", "dark"],
    ["wide", "light"],
  ] as const) {
    await shown.setViewportSize(SCREENS[screen]);
    await shown.emulateMedia({ colorScheme });
    // A chart follows its new width and theme in the next frames.
    for (let frame = 0; frame < 3; frame++)
      await shown.evaluate("new Promise(requestAnimationFrame)");
    const file = `${name}-${screen}-${colorScheme}.png`;
    await shown.screenshot({
      path: join(REPOSITORY, ".drover", "screenshots", file),
      fullPage,
      caret: "initial",
    });
    expect
      .soft(await shown.evaluate("document.documentElement.scrollWidth"), file)
      .toBe(SCREENS[screen].width);
    if ((screen === "wide") !== (colorScheme === "light")) continue;
    const found = await shown.evaluate<axe.Result[]>(
      "axe.run({ preload: false, resultTypes: ['violations'] }).then((all) => all.violations)",
    );
    expect
      .soft(
        found.map(({ id, nodes }) => `${id}: ${nodes[0]?.html} ${nodes[0]?.failureSummary}`),
        file,
      )
      .toEqual([]);
  }
}
