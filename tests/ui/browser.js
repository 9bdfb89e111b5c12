// What the scripts share: a browser, the programs, and the checks that every screen must pass.
// With EVENKEEL_SCREENSHOTS=FOLDER, each checked screen is saved in both themes and at a phone's width.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { delimiter, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

const require = createRequire(import.meta.url);
const { BIN_DIR, DATA_DIR, EVENKEEL_SCREENSHOTS, PATH } = process.env;
const TIMEOUT = 60_000;
const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 375, height: 740 };

export const MARKUP = "<img src=x onerror=alert(1)><b>text</b>";

export async function run(program, words, { input = "", env = process.env } = {}) {
  const running = promisify(execFile)(program, words, { env });
  running.child.stdin.on("error", () => {}).end(input);
  return (await running).stdout.trim();
}

/** Runs kubectl as the administrator. An object is passed on standard input. */
export function kubectl(words, object) {
  const options = ["--kubeconfig", join(DATA_DIR, "admin.kubeconfig"), "--cache-dir", join(DATA_DIR, "kubectl")];
  return run("kubectl", [...options, ...(Array.isArray(words) ? words : words.split(" "))], { input: object && JSON.stringify(object) });
}

/** Runs kubectl as the administrator of a member. */
export function inMember(name, words, object) {
  return run("kubectl", ["--kubeconfig", process.env[`KUBECONFIG_${name}`], "--cache-dir", join(DATA_DIR, "kubectl"), ...words.split(" ")], { input: object && JSON.stringify(object) });
}

export function apply(...items) {
  return kubectl("apply --validate=false -f -", { apiVersion: "v1", kind: "List", items });
}

/** Returns what a command of the control plane prints, whatever its exit code. */
export function command(...words) {
  return run(join(BIN_DIR, "evenkeel-control-plane"), [...words, "--data-dir", DATA_DIR]).catch((error) => error.stdout || Promise.reject(error));
}

export function link(...flags) {
  return command("ui", ...flags);
}

/** Asks the Rust test to do something, and waits until it has. */
export async function ask(request) {
  console.log(`do ${request}`);
  await once(process.stdin.resume(), "data");
  process.stdin.pause();
}

export async function eventually(read, expected) {
  const end = Date.now() + TIMEOUT;
  while (Date.now() < end) {
    if ((await read().catch(String)) === expected) return;
    await sleep(300);
  }
  assert.equal(await read(), expected);
}

/** Waits until a part of the page shows each of these texts. */
export async function sees(part, ...texts) {
  for (const text of texts) await part.getByText(text).first().waitFor();
}

export function section(page, title) {
  return page.locator("section", { has: page.getByRole("heading", { name: title, level: 2 }) });
}

/** Presses a button with the keyboard, once the last action has ended. */
export async function press(part, name) {
  const button = part.getByRole("button", { name, exact: true });
  await button.and(part.locator(':not([aria-disabled="true"])')).waitFor();
  await button.press("Enter");
}

export function go(page, ...parts) {
  return page.evaluate((hash) => location.assign(hash), `#/${parts.join("/")}`);
}

/** Checks a screen: its accessibility in both themes and on a phone, its width, and that no text has become markup. */
export async function check(page, name) {
  await page.locator("[aria-busy]").first().waitFor({ state: "detached" });
  if (!(await page.evaluate("'axe' in window"))) await page.evaluate(require("axe-core").source);
  for (const [form, colorScheme, size] of [["phone", "light", PHONE], ["dark", "dark", DESKTOP], ["light", "light", DESKTOP]]) {
    await page.setViewportSize(size);
    await page.emulateMedia({ colorScheme });
    if (EVENKEEL_SCREENSHOTS) await page.screenshot({ path: join(EVENKEEL_SCREENSHOTS, `${name}-${form}.png`), fullPage: name !== "large" });
    const { violations } = await page.evaluate("axe.run({resultTypes: ['violations']})");
    assert.deepEqual(violations.map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`), [], `${name}, ${form}`);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is too wide, ${form}`);
  }
  assert.equal(await page.locator("main img, main b").count(), 0, `${name} renders a text as markup`);
}

/**
 * Runs a scenario, which gets a function that opens a URL in a new browser profile. A script error, a dialog, a breach of the
 * Content-Security-Policy or a request to another host fails it.
 */
export async function scenario(steps) {
  const executablePath = PATH.split(delimiter).map((folder) => join(folder, "chromium")).find(existsSync);
  const browser = await require("playwright-core").chromium.launch({ executablePath, args: ["--disable-quic", "--no-proxy-server"] });
  const [faults, pages] = [[], []];
  async function open(url, prepare) {
    const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport: DESKTOP, permissions: ["clipboard-read", "clipboard-write"] });
    const page = await context.newPage();
    const isOwn = (address) => new URL(address).origin === new URL(url).origin;
    page.setDefaultTimeout(TIMEOUT);
    page.on("pageerror", (error) => faults.push(error.stack));
    page.on("dialog", (dialog) => faults.push(`a dialog: ${dialog.message()}`));
    page.on("console", (message) => /Content.Security.Policy|Trusted/.test(message.text()) && faults.push(message.text()));
    page.on("request", (request) => isOwn(page.url()) && !isOwn(request.url()) && !request.isNavigationRequest() && faults.push(request.url()));
    pages.push(page);
    await prepare?.(page);
    await page.goto(url);
    return page;
  }
  try {
    await steps(open);
    assert.deepEqual(faults, []);
    console.log("passed");
  } catch (error) {
    console.log(error);
    for (const page of pages) console.log(`${page.url()}\n${(await page.locator("body").innerText()).slice(0, 4000)}\n`);
    console.log(faults.join("\n"));
    throw error;
  } finally {
    await browser.close();
  }
}
