// Uses the page at a phone's width, for the tests of actions and logins.

import { lookAt } from "./look.js";

const PHONE = { width: 360, height: 740 };

/** Opens a tab that has no login yet. The errors of its scripts go into `mishaps`. */
export async function visit(browser, mishaps, options) {
  const page = await browser.newPage({ viewport: PHONE, ...options });
  page.setDefaultTimeout(120_000);
  page.on("pageerror", (error) => mishaps.push(error.stack));
  const button = (name) => page.getByRole("button", { name, exact: true }).last();

  /** Fills in fields by their labels. */
  async function fill(fields, within = "dialog") {
    for (const [label, value] of Object.entries(fields))
      await page.locator(within).getByLabel(label).first().fill(value);
  }

  return {
    page,
    button,
    fill,
    click: (name) => button(name).click(),
    see: (text, within = "dialog") => page.locator(within).getByText(text).first().waitFor(),
    closed: () => page.locator("dialog").waitFor({ state: "detached" }),
    async look(view) {
      await lookAt(page, view);
      await page.setViewportSize(PHONE);
    },
  };
}
