// Checks the look of a view.

import assert from "node:assert/strict";
import axe from "axe-core";

const LOOKS = {
  phone: ["light", { width: 360, height: 740 }],
  dark: ["dark", { width: 1280, height: 800 }],
  light: ["light", { width: 1280, height: 800 }],
};

/** Checks that the view fits each screen, and that it is accessible there. */
export async function lookAt(page, view) {
  if (!(await page.evaluate("'axe' in window"))) await page.evaluate(axe.source);
  for (const [name, [colorScheme, size]] of Object.entries(LOOKS)) {
    await Promise.all([page.emulateMedia({ colorScheme }), page.setViewportSize(size)]);
    const folder = process.env.SCREENSHOTS;
    if (folder) await page.screenshot({ path: `${folder}/${view}-${name}.png`, fullPage: true });
    assert.equal(await page.evaluate("document.documentElement.scrollWidth"), size.width, view);
    if (name === "phone") continue;
    const runOnly = name === "dark" ? ["color-contrast"] : ["wcag2a", "wcag2aa"];
    const check = async (options) => (await window.axe.run(options)).violations;
    const found = await page.evaluate(check, {
      runOnly,
      preload: false,
      resultTypes: ["violations"],
    });
    assert.deepEqual(
      found.map((it) => `${view}, ${name}: ${it.help}: ${it.nodes[0].html}`),
      [],
    );
  }
}
