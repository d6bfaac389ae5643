// Keeps an open page current. It polls the cluster's health, and replaces the elements that have
// the attribute `data-live` with those of a fresh copy of the page. If either request fails, the
// page is marked as out of date.
{
  const HEALTH_INTERVAL_MS = 3000;
  const PAGE_INTERVAL_MS = 5000;
  // Longer than the node waits for the cluster, so a slow cluster is not taken for a dead node.
  const TIMEOUT_MS = 10000;

  /** @typedef {"unreachable" | "logged-out"} Failure The id of the banner that reports it. */
  /** @type {Map<string, Failure>} The failures of the latest requests, by URL. */
  const failures = new Map();
  let lastAnswer = new Date();
  let title = "";

  /**
   * @param {string} url
   * @returns {Promise<Document | Failure>}
   */
  const load = async (url) => {
    try {
      const signal = AbortSignal.timeout(TIMEOUT_MS);
      const response = await fetch(url, { signal, redirect: "manual" });
      if (response.type === "opaqueredirect") return "logged-out";
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      // A page that the role does not allow has status 403, and says so itself.
      const isOwnRefusal = response.status === 403 && page.querySelector("body.console") !== null;
      return response.ok || isOwnRefusal ? page : "unreachable";
    } catch {
      return "unreachable";
    }
  };

  /**
   * What identifies a control across a refresh. A button is identified by its whole form, so that
   * the focus never moves to another action.
   * @param {Element} control
   */
  const identity = (control) =>
    control.closest("form")?.outerHTML ?? control.getAttribute("href") ?? control.className;

  /**
   * Replaces the content of an element, and keeps its focus, scroll position and open details.
   * @param {Element} old
   * @param {Element} fresh
   */
  const replace = (old, fresh) => {
    for (const { id } of old.querySelectorAll("details[id][open]")) {
      fresh.querySelector(`#${id}`)?.setAttribute("open", "");
    }
    if (old.innerHTML === fresh.innerHTML) return;
    const active = document.activeElement;
    const focused = active && active !== old && old.contains(active) ? identity(active) : null;
    const scrolled = old.querySelector(".scroll")?.scrollLeft ?? 0;
    old.replaceChildren(...fresh.childNodes);
    old.querySelector(".scroll")?.scrollTo(scrolled, 0);
    const controls = [...old.querySelectorAll("a, button, summary, [tabindex]")];
    const same = controls.find((control) => identity(control) === focused);
    if (same instanceof HTMLElement) same.focus({ preventScroll: true });
  };

  /** @param {HTMLTableRowElement} row */
  const keyOf = (row) => row.dataset.key ?? row.querySelector("th a, th")?.textContent?.trim();

  /**
   * Refreshes only the rows of an element, in their old order. A row that has gone stays without
   * its actions, and new ones come last. The rows in use keep their controls.
   * @param {Element} old
   * @param {Element} fresh
   * @param {Element[]} used
   */
  const mergeRows = (old, fresh, used) => {
    const tables = [...fresh.querySelectorAll("tbody")];
    for (const [index, body] of [...old.querySelectorAll("tbody")].entries()) {
      const rows = new Map([...(tables[index]?.rows ?? [])].map((row) => [keyOf(row), row]));
      for (const row of [...body.rows]) {
        const next = rows.get(keyOf(row));
        rows.delete(keyOf(row));
        if (!used.includes(row)) {
          if (next) row.replaceWith(next);
          else row.inert = true;
          continue;
        }
        const figures = [...(next?.querySelectorAll("td.n") ?? [])];
        for (const [at, cell] of [...row.querySelectorAll("td.n")].entries()) {
          if (figures[at] && !cell.querySelector("a")) cell.replaceWith(figures[at]);
        }
      }
      body.append(...rows.values());
    }
  };

  /** The rows and list items with links or buttons that are under the pointer or have the focus. */
  const rowsInUse = () =>
    [...document.querySelectorAll("main :is(tbody tr, li):is(:hover, :focus-within)")].filter(
      (row) => row.querySelector("a, button") && !row.closest("#cluster"),
    );

  /**
   * Makes a change, and moves the page so that a row keeps its place in the window.
   * @param {Element | undefined} row
   * @param {() => void} change
   */
  const keepingPlace = (row, change) => {
    const main = document.querySelector("main");
    const top = row?.getBoundingClientRect().top ?? 0;
    change();
    main?.style.removeProperty("translate");
    if (!row?.isConnected) return;
    scrollBy(0, row.getBoundingClientRect().top - top);
    // The page cannot scroll beyond its ends.
    main?.style.setProperty("translate", `0 ${top - row.getBoundingClientRect().top}px`);
  };

  /**
   * Whether the visitor has selected text in an element, which a refresh would deselect. The
   * cluster's health is refreshed regardless.
   * @param {Element} element
   */
  const isBeingCopied = (element) => {
    const selection = getSelection();
    const isSelected = selection?.type === "Range" && element.contains(selection.anchorNode);
    return isSelected && !/^(cluster|health-)/.test(element.id);
  };

  /** @param {Failure | undefined} failure */
  const showFailure = (failure) => {
    document.body.classList.toggle("stale", failure !== undefined);
    for (const id of ["unreachable", "logged-out"]) {
      document.getElementById(id)?.toggleAttribute("hidden", id !== failure);
    }
    const badge = document.querySelector("#health-badge .badge");
    if (failure && badge) {
      badge.className = "badge critical";
      badge.textContent = "Unknown";
    }
    const isOk = !badge || badge.matches(".ok, .neutral");
    document.title = isOk ? title : `⚠ ${badge.textContent} · ${title}`;
  };

  const showLastAnswer = () => {
    const since = document.querySelector("#unreachable[hidden] time");
    if (since) since.textContent = lastAnswer.toLocaleTimeString([], { timeZoneName: "short" });
  };

  /**
   * @param {string} url
   * @param {string} selector The elements to replace, which have ids.
   */
  const refresh = async (url, selector) => {
    const fresh = await load(url);
    if (typeof fresh === "string") {
      failures.set(url, fresh);
      showLastAnswer();
    } else {
      failures.delete(url);
      lastAnswer = new Date();
      const used = rowsInUse();
      keepingPlace(used.find((row) => row.matches(":hover")) ?? used[0], () => {
        for (const old of document.querySelectorAll(selector)) {
          const element = fresh.getElementById(old.id);
          if (!element || isBeingCopied(old)) continue;
          if (used.some((row) => old.contains(row))) mergeRows(old, element, used);
          else replace(old, element);
        }
      });
      document.dispatchEvent(new Event("convoy:refresh"));
    }
    showFailure([...failures.values()][0]);
  };

  /**
   * Waits for a time, or until the tab is shown or hidden.
   * @param {number} ms
   * @returns {Promise<void>}
   */
  const pause = (ms) =>
    new Promise((resolve) => {
      const end = () => {
        clearTimeout(timer);
        document.removeEventListener("visibilitychange", end);
        resolve();
      };
      const timer = setTimeout(end, ms);
      document.addEventListener("visibilitychange", end);
    });

  // A hidden tab polls too, because its title shows the health.
  const followHealth = async () => {
    for (;;) {
      await refresh("/console/health", "#health-badge, #health-banner");
      await pause(HEALTH_INTERVAL_MS);
    }
  };

  const followPage = async () => {
    const url = new URL(location.href);
    url.searchParams.set("refresh", "yes");
    for (;;) {
      await pause(PAGE_INTERVAL_MS);
      if (!document.hidden) await refresh(url.href, "[data-live]");
    }
  };

  document.addEventListener("DOMContentLoaded", () => {
    title = document.title;
    if (document.getElementById("health-badge")) followHealth();
    if (document.querySelector("[data-live]")) followPage();
  });
}
