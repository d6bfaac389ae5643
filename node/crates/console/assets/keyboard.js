// Keyboard shortcuts: `g` and a letter opens a page, `/` searches, and `?` lists the shortcuts.
{
  const SEQUENCE_TIMEOUT_MS = 1500;
  let sequenceStart = -Infinity;

  const showKeys = () => document.querySelector("dialog")?.showModal();

  const search = () => {
    const field = document.querySelector("[role=search] input");
    if (field instanceof HTMLInputElement) field.focus();
    else location.assign("/console/messages");
  };

  /** @param {string} key */
  const openPage = (key) => {
    const links = [...document.querySelectorAll("a")];
    links.find((link) => link.dataset.key === key)?.click();
  };

  /** @param {KeyboardEvent} event */
  const onKey = (event) => {
    const isTyping = event.target instanceof Element && event.target.matches("input, select");
    if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
    const continues = event.timeStamp - sequenceStart < SEQUENCE_TIMEOUT_MS;
    sequenceStart = event.key === "g" ? event.timeStamp : -Infinity;
    if (event.key === "?") {
      showKeys();
    } else if (event.key === "/") {
      event.preventDefault();
      search();
    } else if (continues) {
      openPage(event.key);
    }
  };

  document.addEventListener("DOMContentLoaded", () => {
    if (!document.getElementById("keys")) return;
    document.addEventListener("keydown", onKey);
    document.getElementById("show-keys")?.addEventListener("click", showKeys);
  });
}
