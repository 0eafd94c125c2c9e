// The console's only script: the theme, local times, searching while typing, live figures and the live tail.
// Every page works without it. The only HTML that it inserts was rendered and escaped by the server.
(() => {
  /** The most records that a live tail keeps on the page. */
  const TAIL_ROWS_MAX = 500;
  /** The pause in typing after which a list is searched. */
  const SEARCH_DELAY_MS = 200;
  /** The parts of a live page that are reloaded after each sample. */
  const LIVE_PARTS = "#warning, #notes, #summary, #state, #figures, #charts, #busiest, #brokers, #quorum, #list-rows";
  /** The elements whose text has times in UTC, or says so. None has users' text. */
  const TIME_PARTS = ".time, .times, .chart title, thead, .record-columns > :first-child";
  /** @type {WeakMap<Node, string>} The text that the server has sent. */
  const utcTexts = new WeakMap();
  let isLocalTime = false;
  const root = document.documentElement;

  /** @param {string} id */
  const byId = (id) => document.getElementById(id);

  /** @param {string} html */
  function parse(html) {
    const template = document.createElement("template");
    template.innerHTML = html;
    showTimes(template.content);
    return template.content;
  }

  /**
   * Converts the times in a text. One without a date is today's.
   * @param {string} text
   */
  function inLocalTime(text) {
    const today = new Date().toISOString().slice(0, 10);
    return text
      .replace(/(?:(\d{4}-\d\d-\d\d) )?(\d\d:\d\d:\d\d)/g, (_, date, clock) => {
        const time = new Date(`${date ?? today}T${clock}Z`);
        const local = new Date(time.getTime() - time.getTimezoneOffset() * 60_000).toISOString();
        return local.slice(date ? 0 : 11, -5).replace("T", " ");
      })
      .replace("UTC", "local");
  }

  /**
   * Shows all times in the chosen time zone.
   * @param {ParentNode} parent
   */
  function showTimes(parent) {
    for (const part of parent.querySelectorAll(TIME_PARTS)) {
      const texts = document.createTreeWalker(part, NodeFilter.SHOW_TEXT);
      for (let node = texts.nextNode(); node; node = texts.nextNode()) {
        const utc = utcTexts.get(node) ?? node.nodeValue ?? "";
        utcTexts.set(node, utc);
        node.nodeValue = isLocalTime ? inLocalTime(utc) : utc;
      }
    }
  }

  function showZone() {
    showTimes(document);
    const textContent = isLocalTime ? "Show times in UTC" : "Show local times";
    Object.assign(byId("zone") ?? {}, { textContent, hidden: false });
  }

  function toggleZone() {
    isLocalTime = !isLocalTime;
    showZone();
    localStorage.setItem("ottla-times", isLocalTime ? "local" : "");
  }

  function restoreChoices() {
    try {
      root.dataset.theme = localStorage.getItem("ottla-theme") ?? "";
      isLocalTime = localStorage.getItem("ottla-times") === "local";
    } catch {
      // Storage is disabled, so the system's theme and UTC apply.
    }
  }

  function toggleTheme() {
    const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
    const theme = (root.dataset.theme || system) === "dark" ? "light" : "dark";
    root.dataset.theme = theme;
    localStorage.setItem("ottla-theme", theme === system ? "" : theme);
  }

  /**
   * Shows whether the page receives live data.
   * @param {string} text
   * @param {"good" | "warn" | "neutral"} tone
   */
  function showLive(text, tone) {
    const badge = byId("live");
    if (badge) {
      Object.assign(badge, { textContent: text, className: `badge ${tone}`, hidden: false });
    }
  }

  /**
   * Opens a stream whose events each carry one JSON string.
   * @param {string} url
   * @param {Record<string, (text: string) => void>} handlers
   */
  function listen(url, handlers) {
    const source = new EventSource(url);
    source.addEventListener("open", () => showLive("Live", "good"));
    source.addEventListener("error", () => showLive("Disconnected", "warn"));
    for (const [name, handle] of Object.entries(handlers)) {
      source.addEventListener(name, (event) => handle(JSON.parse(event.data)));
    }
    addEventListener("pagehide", () => source.close());
    return source;
  }

  /**
   * Returns whether replacing an element would take away the focus, a selection or a link under the pointer.
   * @param {Element} element
   */
  function isInUse(element) {
    const selection = getSelection();
    const isSelected = selection?.isCollapsed === false && selection.containsNode(element, true);
    return isSelected || element.querySelector(":focus, a:hover") !== null;
  }

  /** Reloads the live parts of the page. */
  async function refresh() {
    const url = location.href;
    const response = await fetch(url);
    const page = parse(await response.text());
    const isCurrent = response.ok && !response.redirected;
    showLive(isCurrent ? "Live" : "Out of date", isCurrent ? "good" : "warn");
    // A search may have changed the list in the meantime. The page of an error still has the cluster's problems.
    for (const fresh of page.querySelectorAll(isCurrent && url === location.href ? LIVE_PARTS : "#warning")) {
      const shown = byId(fresh.id);
      if (shown && !shown.isEqualNode(fresh) && !isInUse(shown)) {
        const left = shown.querySelector(".scroll")?.scrollLeft ?? 0;
        shown.replaceWith(fresh);
        fresh.querySelector(".scroll")?.scrollTo({ left });
      }
    }
  }

  /**
   * Updates the page after each sample. A hidden tab releases its connection, of which browsers have few.
   * @param {string} url
   */
  function followSamples(url) {
    /** @type {EventSource | undefined} */
    let source;
    let isRefreshing = false;
    /** @param {string} html */
    const swap = async (html) => {
      for (const element of [...parse(html).children]) {
        byId(element.id)?.replaceWith(element);
      }
      if (!isRefreshing) {
        isRefreshing = true;
        await refresh().catch(() => showLive("Disconnected", "warn"));
        isRefreshing = false;
      }
    };
    const connect = () => {
      source?.close();
      source = document.hidden ? undefined : listen(url, { swap });
    };
    document.addEventListener("visibilitychange", connect);
    connect();
  }

  /**
   * Adds new records to the top of the list. It does not reconnect, because that would repeat records.
   * @param {string} url
   * @param {HTMLElement} rows
   */
  function followRecords(url, rows) {
    /** @param {string} text */
    const status = (text) => byId("records-summary")?.replaceChildren(text);
    /** @param {string} reason */
    const end = (reason) => {
      source.close();
      showLive("Stopped", "neutral");
      status(reason);
      const restart = Object.assign(document.createElement("a"), { href: "", className: "button small" });
      restart.append("Restart");
      const hadFocus = document.activeElement === byId("stop");
      byId("stop")?.replaceWith(restart);
      if (hadFocus) {
        restart.focus();
      }
    };
    /** @param {string} html */
    const add = (html) => {
      if (html) {
        rows.querySelector(".empty")?.remove();
        rows.prepend(parse(html));
      }
      while (rows.childElementCount > TAIL_ROWS_MAX) {
        rows.lastElementChild?.remove();
      }
    };
    const source = listen(url, { rows: add, status, end });
    source.addEventListener("error", () => end("The connection was lost, or the console has too many live tails."));
    byId("stop")?.addEventListener("click", () => end("The live tail is stopped."));
  }

  /**
   * Replaces the rows of a list while its search text is typed.
   * @param {HTMLFormElement} form
   */
  function searchWhileTyping(form) {
    let timer = 0;
    let request = new AbortController();
    const search = async () => {
      const fields = [...new FormData(form)].map(([name, value]) => [name, String(value)]);
      const url = `${form.getAttribute("action")}?${new URLSearchParams(fields)}`;
      const response = await fetch(url, { signal: request.signal });
      const page = parse(await response.text());
      if (!page.getElementById("list-rows")) {
        // An error or the login page.
        location.assign(url);
        return;
      }
      for (const element of page.querySelectorAll("#list-rows, #list-filters")) {
        byId(element.id)?.replaceWith(element);
      }
      history.replaceState(null, "", url);
    };
    form.addEventListener("input", () => {
      clearTimeout(timer);
      request.abort();
      request = new AbortController();
      timer = setTimeout(
        () => search().catch((error) => error.name === "AbortError" || form.submit()),
        SEARCH_DELAY_MS,
      );
    });
  }

  /** @param {KeyboardEvent} event */
  function focusSearch(event) {
    const isTyping = event.target instanceof Element && event.target.matches("input, textarea, select");
    const field = document.querySelector("[role=search] [name=q]");
    if (event.key === "/" && !isTyping && !event.ctrlKey && !event.metaKey && field instanceof HTMLInputElement) {
      event.preventDefault();
      field.focus();
      field.select();
    }
  }

  /**
   * Keeps a double click from submitting a change twice.
   * @param {SubmitEvent} event
   */
  function submitOnce(event) {
    const form = event.target;
    if (form instanceof HTMLFormElement && form.getAttribute("method") === "post") {
      if (form.ariaBusy) {
        event.preventDefault();
      }
      form.ariaBusy = "true";
      addEventListener("pageshow", () => form.removeAttribute("aria-busy"), { once: true });
    }
  }

  // The script runs before the first paint, so that a dark page never flashes white.
  restoreChoices();
  document.addEventListener("keydown", focusSearch);
  document.addEventListener("submit", submitOnce);
  document.addEventListener("DOMContentLoaded", () => {
    byId("theme")?.addEventListener("click", toggleTheme);
    byId("zone")?.addEventListener("click", toggleZone);
    showZone();
    const search = document.querySelector("form.search");
    if (search instanceof HTMLFormElement) {
      searchWhileTyping(search);
    }
    const [live, tail, rows] = [byId("content")?.dataset.live, byId("records")?.dataset.tail, byId("record-rows")];
    if (live) {
      followSamples(live);
    }
    if (tail && rows) {
      followRecords(tail, rows);
    }
  });
})();
