// Pages work without this script. It adds copy buttons, the "/" shortcut and live updates.
"use strict";

function addCopyButtons(root) {
  for (const box of root.querySelectorAll(".command")) {
    const button = document.createElement("button");
    button.type = "button";
    button.textContent = "Copy";
    button.setAttribute("aria-live", "polite");
    button.addEventListener("click", async () => {
      const code = box.querySelector("code");
      try {
        await navigator.clipboard.writeText(code.textContent);
        button.textContent = "Copied";
      } catch {
        // The clipboard needs HTTPS.
        getSelection().selectAllChildren(code);
        button.textContent = "Selected";
      }
      setTimeout(() => (button.textContent = "Copy"), 1500);
    });
    box.append(button);
  }
}

// served holds the markup of each live element as the gateway sent it.
const served = new Map();

function isInUse(element) {
  const selection = getSelection();
  const selected = !selection.isCollapsed && element.contains(selection.anchorNode);
  return selected || element.querySelector(":focus-visible") !== null;
}

// replace swaps in new content, and keeps open details and scroll positions.
function replace(old, fresh) {
  served.set(fresh.id, fresh.outerHTML);
  for (const details of old.querySelectorAll("details[id][open]")) {
    fresh.querySelector("#" + CSS.escape(details.id))?.setAttribute("open", "");
  }
  const offsets = [...old.querySelectorAll(".scroll")].map((e) => e.scrollLeft);
  addCopyButtons(fresh);
  old.replaceWith(fresh);
  fresh.querySelectorAll(".scroll").forEach((e, i) => (e.scrollLeft = offsets[i] ?? 0));
}

async function update() {
  // location.href may contain credentials, which fetch rejects.
  const response = await fetch(location.origin + location.pathname + location.search, {
    headers: { "Ringmod-Live": "1" }, // not logged, and may be answered from a cache
    signal: AbortSignal.timeout(10000),
  });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  // If the token has expired or was revoked, nothing that it revealed may stay on the screen.
  const account = (root) => root.querySelector("span.account")?.textContent;
  if (page.querySelector(".top") && account(page) !== account(document)) location.reload();
  const elements = page.querySelectorAll("[data-live][id]");
  for (const fresh of elements) {
    const old = document.getElementById(fresh.id);
    if (old && served.get(fresh.id) !== fresh.outerHTML && !isInUse(old)) replace(old, fresh);
  }
  return elements.length > 0;
}

async function poll(interval) {
  if (!document.hidden) {
    document.getElementById("offline").hidden = await update().catch(() => false);
  }
  setTimeout(poll, interval, interval);
}

document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.closest("input, select, textarea")) return;
  event.preventDefault();
  document.querySelector("input[type=search]")?.select();
});

for (const element of document.querySelectorAll("[data-live][id]")) served.set(element.id, element.outerHTML);
addCopyButtons(document);
const interval = Number(document.body.dataset.refresh);
if (interval > 0) setTimeout(poll, interval, interval);
