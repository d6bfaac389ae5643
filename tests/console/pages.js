// Every page shows the data of the whole cluster, as text, in both themes and at 390 px, and
// passes the accessibility rules of axe.
const assert = require("node:assert/strict");
const axe = require("axe-core");
const { asOperator, follow, logIn, screenshot, shows } = require("./browser.js");
const { setup, url } = require("./cluster.js");

/** @typedef {import("playwright-core").Page} Page */

const { hostile, hostileWord } = setup;
const EVIL_ADDRESS = `"evil${hostileWord}"@busy.test`;

/** @type {Record<string, string[]>} The path of each page, and texts that it must show. */
const PAGES = {
  overview: ["", "Providers in trouble", "busy.test", "slow.test", "Top senders"],
  findings: ["findings", "Current problems", "no notify directive"],
  day: ["?span=day", "in the last day"],
  providers: ["providers", "127.0.0.11", "127.0.0.12", "good.test", "100% 28 attempts", "25%"],
  queues: ["queues", "busy.test/v1", "slow.test/v1", "In back-off"],
  queue: ["queue?name=busy.test/v1", "28 recipients wait", hostile, hostileWord, EVIL_ADDRESS],
  backoff: ["queue?name=slow.test/v1", "450 4.7.0 not now", "127.0.0.12 is disabled"],
  deletion: ["delete?name=busy.test/v1", "Delete 28 recipients from busy.test/v1?"],
  search: ["messages", "Find out what happened"],
  messages: [`messages?job=${encodeURIComponent(hostileWord)}`, "Accepted", "Deferred", hostile],
  job: ["messages?job=spring", "news@shop.example", "Older messages"],
  delivered: ["messages?job=spring&outcome=delivered", "Delivered", "good.test"],
  outcome: ["messages?outcome=deferred", "Deferred", "busy.test"],
  jobs: ["jobs", "spring", hostileWord, "15 delivered"],
  reports: ["reports", "good.test", "busy.test", "Deferral rate", "100.0% high"],
  month: ["reports?by=job&span=month", "spring", hostileWord],
  compared: ["reports?by=hour,reply&compare=true&provider=busy.test", "Deferred by hour", "was 0"],
  sources: ["sources", "127.0.0.11", "good.test", "Blocked", "Disabled for", "Listings unknown"],
  senders: ["senders", "client 127.0.0.1"],
  userMail: ["delete-user-mail?name=shop", "Delete 0 recipients of the user shop?"],
  credentials: ["credentials", "shop", "olga", "operator"],
  nodes: ["nodes", "n1", "n2", "n3", "left for new mail"],
  tenants: ["tenants", "acme", "Active", "100 messages per second"],
  suppression: ["suppression", "left@good.test", hostile],
  lookup: ["suppression?address=ann@good.test", "ann@good.test is on none of these lists"],
  webhooks: ["webhooks", "There are no webhooks"],
  pauses: ["pauses", `old${hostileWord}`, hostile],
  addresses: ["addresses", "no floating-address", "No move is recorded"],
  tls: ["tls", "100.0%", "good.test", "TLSv1.3"],
  certificates: ["certificates", "mta.example", "n1", "n2", "n3"],
  configuration: ["configuration", "Version 2", "+http-access 127.0.0.2 monitor", hostile],
  oldest: ["configuration?version=1", "<virtual-mta v1>"],
  actions: ["actions", "tenant create", "alert(2)"],
  reflected: [`suppression?address=${encodeURIComponent(hostile)}`],
};

/** axe is slow, so it checks the dark theme and the wide layout only on pages with many colours. */
const AUDITED_IN_DARK = ["overview", "providers", "reports", "backoff", "configuration"];

/** @param {Page} page */
async function isDark(page) {
  const colour = await page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  return Number(colour.match(/\d+/)?.[0]) < 128;
}

/**
 * Checks the open page in the light theme, in the dark theme and on a phone.
 * @param {Page} page
 * @param {string} name
 */
async function checkLooks(page, name) {
  assert.equal(await page.locator("[id^=hostile], body script").count(), 0, name);
  /** @type {[string, number, "light" | "dark"][]} */
  const looks = [["dark", 1360, "dark"], ["phone", 390, "light"], ["light", 1360, "light"]];
  for (const [look, width, colorScheme] of looks) {
    await page.setViewportSize({ width, height: 900 });
    await page.emulateMedia({ colorScheme });
    assert.equal(await isDark(page), colorScheme === "dark", name);
    assert.deepEqual(await page.evaluate(overflowing), [], `${name} at ${width} px`);
    assert.deepEqual(await page.evaluate(brokenWords), [], `${name} at ${width} px`);
    await screenshot(page, `${name}-${look}`);
    const isAudited = look === "phone" || (look === "dark" && AUDITED_IN_DARK.includes(name));
    if (isAudited) assert.deepEqual(await violations(page), [], `${name}, ${look}`);
  }
}

/**
 * The rules of axe that the page breaks, each with its first element.
 * @param {Page} page
 */
async function violations(page) {
  if (await page.evaluate("typeof axe === 'undefined'")) await page.evaluate(axe.source);
  /** @type {import("axe-core").AxeResults} */
  const found = await page.evaluate("axe.run({ preload: false, resultTypes: ['violations'] })");
  return found.violations.map(({ id, nodes: [it] }) => `${id}: ${it.html} ${it.failureSummary}`);
}

/** Runs in the browser: the elements that widen the page or are cut off by their card. */
async function overflowing() {
  // The charts follow a change of size within two frames.
  for (let frame = 0; frame < 2; frame++) await new Promise(requestAnimationFrame);
  const boxes = [document.documentElement, ...document.querySelectorAll(".card")];
  return boxes.filter((box) => box.scrollWidth > box.clientWidth).map((box) => box.className);
}

/** Runs in the browser: the words and addresses that fit on a line, but are on two. */
function brokenWords() {
  const [texts, range] = [document.createTreeWalker(document.body, 4), document.createRange()];
  const broken = [];
  for (let text = texts.nextNode(); text; text = texts.nextNode()) {
    for (const word of text.textContent?.matchAll(/(?<=^|\s)[\w.@]{2,28}(?=[\s,:;]|$)/g) ?? []) {
      range.setStart(text, word.index);
      range.setEnd(text, word.index + word[0].length);
      const lines = new Set([...range.getClientRects()].map((part) => Math.round(part.top)));
      if (lines.size > 1) broken.push(word[0]);
    }
  }
  return broken;
}

async function ratesAreChartedAndNotesAreFolded() {
  const page = await asOperator("reports?provider=busy.test");
  await shows(page, ".rates", "Deferral rate 100.0% high", "High: 25% or more");
  assert.equal(await page.locator(".rates canvas").count(), 1);
  assert(!(await page.locator("#notes ul").isVisible()));
  await page.getByText("About these figures").click();
  await shows(page, "#notes", "a share of all attempts");
  await page.goto(url("reports?provider=god.test"));
  await shows(page, "main", "Nothing here is counted under the provider god.test");
}

async function theChartsCountTheMailOfAllNodes() {
  const page = await asOperator("");
  // The table of outcomes does not count the DSNs of the three bounces.
  for (const [chart, total] of [["accepted", 56], ["delivered", 24], ["bounced", 3]]) {
    await page.locator(`[data-chart=${chart}] strong:text-is("${total}")`).waitFor();
  }
  await page.locator("[data-chart=deferred] strong", { hasText: /^[1-9]/ }).waitFor();
  assert.equal(await page.locator("figure canvas").count(), 1);
  const plot = await page.locator(".plot").boundingBox();
  assert(plot && plot.y + plot.height < 900, "the traffic is on the first screen");
  assert.equal(await page.locator(".nodes li").count(), 3);
  const desktop = page.viewportSize();
  await page.setViewportSize({ width: 390, height: 844 });
  const narrow = await page.locator(".plot").boundingBox();
  assert(narrow && narrow.y + narrow.height < 844, "the traffic is on a phone's first screen");
  if (desktop) await page.setViewportSize(desktop);
}

async function aRowAddsAFilterThatTheUrlKeeps() {
  const page = await asOperator("reports?since=7d");
  await shows(page, "#series + figure", "good.test");
  await follow(page, "link", "busy.test");
  await follow(page, "link", "Deferred");
  await shows(page, "#series + figure", "127.0.0.11");
  await page.getByText("Range, grouping and filters").click();
  await page.getByLabel("Add a filter on").selectOption("job");
  await page.getByLabel("With the value").fill(hostileWord);
  await follow(page, "button", "Show");
  await shows(page, ".filters", "Provider: busy.test", `Job: ${hostileWord}`);
  await follow(page, "link", "Remove Provider: busy.test");
  const kept = Object.fromEntries(new URL(page.url()).searchParams);
  assert.deepEqual(kept, { since: "7d", sort: "deferred", job: hostileWord });
  await shows(page, "#groups", "busy.test");
}

async function everyPageShowsItsDataAsText() {
  const page = await logIn("olga", url("", { node: 1 }));
  for (const [name, [path, ...texts]] of Object.entries(PAGES)) {
    const response = await page.goto(url(path, { node: 1 }));
    assert.match(response?.headers()["content-security-policy"] ?? "", /script-src 'self';/);
    await page.locator("#health-badge .badge:not(.neutral)").waitFor();
    await shows(page, "main", ...texts);
    await checkLooks(page, name);
  }
  await follow(page, "button", "Log out");
  await checkLooks(page, "login");
}

async function aQueueGroupsRepliesAndLeadsToASubject() {
  const page = await asOperator("queue?name=busy.test%2Fv1");
  assert.deepEqual(await page.locator("#replies td.n").allInnerTexts(), ["24", "4"]);
  await follow(page, "link", EVIL_ADDRESS);
  assert(!(await page.content()).includes("Grüße"));
  await follow(page, "button", "Show subject");
  assert.equal(await page.locator("#subject").innerText(), `Grüße ${hostile}`);
  await shows(page, ".timeline", "Accepted", "Deferred", "127.0.0.11", "TLSv1.3");
  await checkLooks(page, "message");
}

async function aRepeatedReplyIsShownOnce() {
  const page = await asOperator("queue?name=slow.test%2Fv1");
  const diagnosis = await page.locator("#diagnosis").innerText();
  assert.equal(diagnosis.match(/450 4\.7\.0 not now/g)?.length, 1, diagnosis);
}

async function theMenuCollapsesOnAPhone() {
  const page = await logIn("olga");
  const link = page.getByRole("link", { name: "Nodes", exact: true });
  assert(await link.isVisible());
  await page.setViewportSize({ width: 390, height: 900 });
  assert(!(await link.isVisible()));
  await page.getByText("Menu", { exact: true }).click();
  await screenshot(page, "menu");
  await Promise.all([page.waitForURL(url("nodes")), link.click()]);
}

async function theChosenThemeOutlastsThePage() {
  const page = await asOperator("");
  await page.getByRole("button", { name: "Dark mode" }).click();
  await page.goto(url("tls"));
  assert(await isDark(page));
  await page.getByRole("button", { name: "Light mode" }).click();
  assert(!(await isDark(page)));
}

module.exports = {
  theChartsCountTheMailOfAllNodes,
  aRowAddsAFilterThatTheUrlKeeps,
  ratesAreChartedAndNotesAreFolded,
  everyPageShowsItsDataAsText,
  aQueueGroupsRepliesAndLeadsToASubject,
  aRepeatedReplyIsShownOnce,
  theMenuCollapsesOnAPhone,
  theChosenThemeOutlastsThePage,
};
