// Runs the scenarios in order. Later ones change the cluster, and the last one kills it.
const { checkProblems, closePages, launched } = require("./browser.js");

const SCENARIOS = {
  ...require("./pages.js"),
  ...require("./keyboard.js"),
  ...require("./access.js"),
  ...require("./actions.js"),
  ...require("./outage.js"),
};

async function main() {
  const browser = await launched;
  try {
    for (const [name, scenario] of Object.entries(SCENARIOS)) {
      const start = performance.now();
      await scenario();
      checkProblems();
      await closePages();
      console.error(`ok ${name} (${Math.round(performance.now() - start)} ms)`);
    }
  } finally {
    await browser.close();
    process.stdin.destroy();
  }
}

main().catch((error) => {
  console.error(error);
  process.exitCode = 1;
});
