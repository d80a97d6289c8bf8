// The theme switch and the search shortcut. This runs before the first paint, so the saved theme does not flash.
(() => {
  const root = document.documentElement;
  const key = "daybook-theme";

  function withStorage(use) {
    try {
      return use(localStorage);
    } catch {
      return null; // storage is disabled: the choice lasts for this page
    }
  }

  root.dataset.theme = withStorage((storage) => storage.getItem(key)) ?? "";

  document.addEventListener("DOMContentLoaded", () => {
    const toggle = document.getElementById("theme");
    if (!toggle) return;
    toggle.hidden = false;
    toggle.addEventListener("click", () => {
      const opposite = matchMedia("(prefers-color-scheme: dark)").matches ? "light" : "dark";
      root.dataset.theme = root.dataset.theme === opposite ? "" : opposite;
      withStorage((storage) => storage.setItem(key, root.dataset.theme));
    });

    document.addEventListener("keydown", (event) => {
      if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.matches("input, select, textarea")) return;
      event.preventDefault();
      document.getElementById("search").focus();
    });
  });
})();
