// Pages that are left open report a dead node, a lost quorum and the loss of their own node.
const assert = require("node:assert/strict");
const { asOperator, checkProblems, logIn, screenshot, shows } = require("./browser.js");
const { request, url } = require("./cluster.js");

/**
 * The nodes share their disk with other tests, and warn for as long as one of those fills it
 * quickly. The open page must show when that has ended.
 */
async function allThreeNodesAreHealthy() {
  const page = await asOperator("");
  try {
    await page.locator(".nodes li.ok").nth(2).waitFor({ timeout: 240000 });
  } catch (cause) {
    throw new Error(await page.locator("#cluster").innerText(), { cause });
  }
}

async function openPagesReportEachFailure() {
  const [overview, other] = [await logIn("olga"), await asOperator("tls")];
  await other.locator("#health-badge .badge:not(.critical, .neutral)").waitFor();

  await request("kill", "2");
  await overview.locator(".health.critical .nodes li.critical").waitFor();
  await other.locator("#health-banner .critical").waitFor();
  const headline = /have taken over.*nothing is lost.*Another failure/;
  await overview.locator("h2", { hasText: headline }).waitFor();
  assert.match(await other.title(), /^⚠ Critical/);
  await screenshot(overview, "dead-node");
  await screenshot(other, "dead-node-banner");
  await other.goto(url("nodes"));
  await other.locator("#n3 .notice", { hasText: /down since .*Next: start mtad/s }).waitFor();
  await screenshot(other, "dead-node-details");

  await request("kill", "1");
  await overview.locator(".health.critical h2", { hasText: /quorum/i }).waitFor();
  await other.locator("#health-banner .critical", { hasText: /quorum/i }).waitFor();
  await screenshot(overview, "no-quorum");
  await other.goto(url("queues"));
  await shows(other, "main", "n2 does not answer", "n3 does not answer");
  checkProblems();

  await request("kill", "0");
  await overview.locator(".stale #unreachable:visible").waitFor();
  await shows(overview, "#health-badge", "Unknown");
  await screenshot(overview, "unreachable");
  await Promise.all([overview.close(), other.close()]);
  checkProblems(/net::ERR_/);
}

module.exports = { allThreeNodesAreHealthy, openPagesReportEachFailure };
