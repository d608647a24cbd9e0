
// Moves the view as the reader points, drags and types.

// The page opens on the time of the faults. A long recovery would squeeze that, unless it is what has failed.
const home = (() => {
  const end = (run) => Math.max(run.quiet ?? run.lasted, run.finding?.time[1] ?? 0);
  const to = Math.max(...runs.map(end)) * 1.01;
  return { from: 0, to: to > lasted * 0.85 ? lasted : to };
})();

function measure() {
  colors = {};
  view.width = $("runs").clientWidth;
  beginCanvas($("axis"), 1);
  const names = runs.flatMap((run) => run.members).map(widthOf);
  view.left = Math.round(Math.min(Math.max(78, ...names.map((width) => width + 14)), view.width / 5 + 20));
  runs.forEach((run) => layOut(run, home));
  render();
}

function render() {
  drawAxis($("axis"));
  runs.forEach(drawRun);
  runs.forEach(writeEvents);
  writeHint();
}

function show(from, to) {
  const span = Math.min(Math.max(to - from, 0.05), lasted);
  view.from = Math.max(0, Math.min(from, lasted - span));
  view.to = view.from + span;
  $("tip").hidden = true;
  render();
  clearTimeout(show.remembering);
  // The address names the part in view, in seconds. Browsers limit how often it may change.
  const part = [view.from, view.to].map((at) => Number((at / 1000).toFixed(6))).join("-");
  show.remembering = setTimeout(() => history.replaceState(null, "", "#" + part), 200);
}

function showAddress() {
  const part = location.hash.match(/^#(\d+\.?\d*)-(\d+\.?\d*)$/);
  if (part) show(part[1] * 1000, part[2] * 1000);
}

function showAround(from, to, least) {
  const margin = Math.max(to - from, least) / 2;
  show(from - margin, to + margin);
}

function zoom(factor, at = view.cursor !== null && isVisible({ from: view.cursor, to: view.cursor })
  ? view.cursor : (view.from + view.to) / 2) {
  show(at - (at - view.from) * factor, at + (view.to - at) * factor);
}

function move(share) {
  const by = (view.to - view.from) * share;
  show(view.from + by, view.to + by);
}

function jumpTo(at) {
  view.cursor = at;
  showAround(at, at, Math.min(view.to - view.from, 4000));
  if ($("runs").getBoundingClientRect().bottom < innerHeight / 2) $("chart").scrollIntoView();
}

function setCursor(at) {
  view.cursor = at;
  render();
  for (const { list } of runs) {
    list.scrollTop = (list.querySelector(".near")?.offsetTop ?? 0) - list.clientHeight / 2;
  }
}

function showTip(lines, { clientX, clientY }) {
  const tip = $("tip");
  tip.replaceChildren(...lines.map((text) => element("div", "", ...withCode(text))));
  tip.hidden = !lines.length;
  const isLow = clientY + tip.offsetHeight + 24 > innerHeight;
  tip.style.left = Math.max(4, Math.min(clientX + 14, innerWidth - tip.offsetWidth - 20)) + "px";
  tip.style.top = clientY + (isLow ? -tip.offsetHeight - 12 : 16) + "px";
}

function listen(run) {
  const { canvas } = run, selection = $("selection");
  const across = (event) => Math.max(view.left, Math.min(view.width, event.offsetX));
  let start = null;
  const dragged = (event) => [start, across(event)].sort((one, other) => one - other);
  canvas.onpointerdown = (event) => {
    if (event.button !== 0) return;
    start = across(event);
    canvas.setPointerCapture(event.pointerId);
  };
  canvas.onpointermove = (event) => {
    if (start === null) return showTip(describe(run, event.offsetX, event.offsetY), event);
    const [left, right] = dragged(event);
    Object.assign(selection.style, { left: left + "px", width: right - left + "px" });
    selection.hidden = false;
    showTip([duration(timeAt(right) - timeAt(left))], event);
  };
  canvas.onpointerup = (event) => {
    if (start === null) return;
    const [left, right] = dragged(event);
    canvas.onpointercancel();
    if (right - left > 4) return show(timeAt(left), timeAt(right));
    setCursor(timeAt(left));
    showTip(describe(run, event.offsetX, event.offsetY), event);
  };
  canvas.onpointercancel = () => { [start, selection.hidden] = [null, true]; };
  canvas.onpointerleave = () => { $("tip").hidden = true; };
  canvas.ondblclick = () => show(home.from, home.to);
  // The plain wheel scrolls the page. A pinch comes as the wheel with the control key.
  canvas.addEventListener("wheel", (event) => {
    if (event.ctrlKey || event.metaKey) zoom(1.006 ** Math.max(-60, Math.min(60, event.deltaY)), timeAt(across(event)));
    else if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) move(event.deltaX / view.width);
    else return;
    event.preventDefault();
  }, { passive: false });
}

$("in").onclick = () => zoom(0.5);
$("out").onclick = () => zoom(2);
$("earlier").onclick = () => move(-0.25);
$("later").onclick = () => move(0.25);
$("all").onclick = () => show(0, lasted);
$("warnings").onchange = render;
addEventListener("keydown", (event) => {
  const buttons = { "+": "in", "=": "in", "-": "out", "0": "all", ArrowLeft: "earlier", ArrowRight: "later" };
  if (!event.ctrlKey && !event.metaKey && !event.altKey) $(buttons[event.key])?.click();
});
addEventListener("hashchange", showAddress);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", measure);

writeHeader();
writeKinds(render);
runs.forEach(writeRun);
runs.forEach(listen);
Object.assign(view, home);
measure();
showAddress();
new ResizeObserver(() => view.width === $("runs").clientWidth || measure()).observe($("runs"));
