// Every page works without this script. It adds the theme switch, the search shortcut
// and automatic refreshing.
"use strict";

const root = document.documentElement;
try {
  root.dataset.theme = localStorage.getItem("gocap-theme") ?? "";
} catch {
  // Storage is disabled, so the system's theme applies.
}

function switchTheme() {
  const dark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  root.dataset.theme = dark ? "light" : "dark";
  localStorage.setItem("gocap-theme", root.dataset.theme);
}

// inUse reports whether replacing the content would discard input or a selection.
function inUse(main) {
  return !getSelection().isCollapsed || main.matches(":active") ||
    [...main.querySelectorAll("input")].some((input) => input === document.activeElement || input.value !== input.defaultValue);
}

// replaceContent keeps the keyboard focus, open sections and scroll positions.
function replaceContent(main, next) {
  const focused = main.contains(document.activeElement) ? document.activeElement : null;
  const identity = (e) => e.tagName + (e.getAttribute("href") ?? e.form?.getAttribute("action") ?? "");
  const alike = () => [...main.querySelectorAll("*")].filter((e) => identity(e) === identity(focused));
  const position = focused ? alike().indexOf(focused) : -1;
  const stateful = "details, pre, .scroll";
  const states = [...main.querySelectorAll(stateful)].map(({ open, scrollTop, scrollLeft }) => ({ open, scrollTop, scrollLeft }));
  main.replaceChildren(...next.childNodes);
  main.dataset.refreshSeconds = next.dataset.refreshSeconds;
  main.querySelectorAll(stateful).forEach((e, i) => Object.assign(e, states[i]));
  if (position >= 0) alike()[position]?.focus({ preventScroll: true });
}

async function keepFresh(main) {
  const stale = document.getElementById("stale");
  while (Number(main.dataset.refreshSeconds) > 0) {
    await new Promise((resolve) => setTimeout(resolve, main.dataset.refreshSeconds * 1000));
    if (document.hidden) continue;
    try {
      const response = await fetch(location.origin + location.pathname + location.search, { signal: AbortSignal.timeout(15000) });
      if (!response.ok && response.status !== 404) throw new Error(response.statusText);
      const next = new DOMParser().parseFromString(await response.text(), "text/html").querySelector("main[data-refresh-seconds]");
      if (!next) throw new Error("not a dashboard page");
      if (!inUse(main)) replaceContent(main, next);
      stale.hidden = true;
    } catch {
      stale.hidden = false;
    }
  }
}

addEventListener("DOMContentLoaded", () => {
  document.getElementById("theme").addEventListener("click", switchTheme);
  keepFresh(document.querySelector("main"));
});

addEventListener("keydown", (event) => {
  if (event.key === "/" && !event.target.matches("input, select, textarea")) {
    event.preventDefault();
    document.getElementById("search").select();
  }
});

addEventListener("formdata", ({ target, formData }) => {
  if (!target.matches("[data-omit-empty]")) return;
  for (const [name, value] of [...formData]) {
    if (value === "") formData.delete(name);
  }
});

// A double click must not start a change twice.
addEventListener("submit", ({ target, submitter }) => {
  if (target.method === "post" && submitter) submitter.disabled = true;
});
