// Switches between the light and the dark theme. Until the visitor chooses, the system's setting
// applies. The choice is applied before the first paint.
{
  const STORAGE_KEY = "convoy-theme";
  const root = document.documentElement;
  const system = matchMedia("(prefers-color-scheme: dark)");

  const isDark = () => (root.dataset.theme ? root.dataset.theme === "dark" : system.matches);

  /** @param {(storage: Storage) => void} use */
  const withStorage = (use) => {
    try {
      use(localStorage);
    } catch {
      // The browser forbids storage, so a choice lasts for one page only.
    }
  };

  const announce = () => {
    const button = document.getElementById("theme");
    if (button) button.textContent = isDark() ? "Light mode" : "Dark mode";
    document.dispatchEvent(new Event("convoy:theme"));
  };

  const toggle = () => {
    const theme = isDark() ? "light" : "dark";
    root.dataset.theme = theme;
    withStorage((storage) => storage.setItem(STORAGE_KEY, theme));
    announce();
  };

  withStorage((storage) => {
    const theme = storage.getItem(STORAGE_KEY);
    if (theme) root.dataset.theme = theme;
  });
  system.addEventListener("change", announce);
  document.addEventListener("DOMContentLoaded", () => {
    document.getElementById("theme")?.addEventListener("click", toggle);
    announce();
  });
}
