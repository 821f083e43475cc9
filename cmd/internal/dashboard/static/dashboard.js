// This script applies the HTML fragments that the server sends and draws the charts.
// It never builds HTML from data; the server escapes all text.
const $ = (id) => document.getElementById(id);
const parameters = new URLSearchParams(location.search);

// ---- HTML fragments

const trusted = window.trustedTypes?.createPolicy('parts', { createHTML: (text) => text })
  ?? { createHTML: (text) => text };

// patch updates an element's content. It reuses unchanged nodes to preserve focus, selection
// and clicks in progress.
function patch(element, html) {
  const next = document.createElement('template');
  next.innerHTML = trusted.createHTML(html);
  morph(element, next.content);
}

function morph(old, next) {
  let a = old.firstChild;
  for (const b of [...next.childNodes]) {
    if (!a || a.nodeName !== b.nodeName || a.dataset?.worker !== b.dataset?.worker) {
      old.insertBefore(b, a);
      continue;
    }
    if (a.nodeType === Node.ELEMENT_NODE) {
      for (const { name } of [...a.attributes]) {
        if (!b.hasAttribute(name)) a.removeAttribute(name);
      }
      for (const { name, value } of b.attributes) if (a.getAttribute(name) !== value) a.setAttribute(name, value);
      morph(a, b);
    } else if (a.data !== b.data) {
      a.data = b.data;
    }
    a = a.nextSibling;
  }
  while (a) {
    const after = a.nextSibling;
    a.remove();
    a = after;
  }
}

// ---- data

const fields = ['step', 'loss', 'lr', 'norm', 'tokens'];
const emptySteps = () => Object.fromEntries(fields.map((f) => [f, []]));
// The server thins a history to this many points. A page asks for it again after half as many more.
const maxPoints = 4000;

let job = '';
let run = ''; // This is the job's name in a directory.
let steps = emptySteps(); // This is the downsampled history.
let evaluations = [];
let marks = []; // These are the lost workers and the leader changes.
let scoreName = 'score';
let baselines = []; // The stronger one is first.
let other = null; // This is the job to compare with.
let added = 0; // This counts the points since the server last thinned the history.
let zoom = null; // When zoomed, this is {min, max, steps}.

// joined returns some steps, followed by those of a second list that come after them, up to a limit.
function joined(first, second, limit = Infinity) {
  const isLater = (_, i) => second.step[i] > (first.step.at(-1) ?? 0) && second.step[i] <= limit;
  return Object.fromEntries(fields.map((f) => [f, first[f].concat(second[f].filter(isLater))]));
}

// fetchSteps returns null if the server does not answer. The page then draws the points that it has.
async function fetchSteps(after, through) {
  const query = new URLSearchParams({ job: run, after, through, points: maxPoints });
  const response = await fetch(`steps?${query}`).catch(() => null);
  const part = response?.ok && await response.json().catch(() => null);
  return part?.step.length ? part : null;
}

// thin replaces the history with the one that a fresh page would get.
async function thin() {
  added = 0;
  const thinned = job;
  const part = await fetchSteps(0, steps.step.at(-1));
  if (!part || thinned !== job) return;
  steps = joined(part, steps);
  draw();
}

// ---- charts

// smooth returns an exponential moving average over about 2% of the steps. A point weighs as much as
// the steps that it stands for, because the latest points are denser than the thinned ones.
function smooth(at, values) {
  const keep = 1 - 1 / Math.max(1, (at.at(-1) - at[0] + 1) / 50);
  let sum = 0;
  let weight = 0;
  return values.map((v, i) => {
    const gap = i ? at[i] - at[i - 1] : 1;
    sum = sum * keep ** gap + v * gap;
    weight = weight * keep ** gap + gap;
    return sum / weight;
  });
}

function format(v) {
  if (v == null) return '';
  if (v === 0) return '0';
  const size = Math.abs(v);
  if (size >= 10_000) return Math.round(v).toLocaleString('en').replaceAll(',', '\u202f');
  if (size >= 100) return String(Math.round(v));
  return size < 0.001 ? v.toExponential(2) : v.toPrecision(4);
}

const of = (list, value) => [list.map((e) => e.step), list.map(value)];
const splitsOf = (list) => [...new Set(list.map((e) => e.split))];

// noisy returns the series of a value that varies from step to step: the value, its moving average, and
// that of the job to compare with.
function noisy(s, field, name, color) {
  const list = [
    { name, color, data: [s.step, s[field]], faint: true },
    { name: 'moving average', color, data: [s.step, smooth(s.step, s[field])], width: 2 },
  ];
  if (!other) return list;
  const data = [other.step, smooth(other.step, other[field])];
  return [...list, { name: `${parameters.get('with')} moving average`, color: '--other', data, width: 1.5, dash: true }];
}

// Each chart returns its series, with a name, a color, [steps, values] and style options.
const charts = {
  loss(s) {
    const list = noisy(s, 'loss', 'training', '--accent');
    for (const split of splitsOf(evaluations)) {
      const part = evaluations.filter((e) => e.split === split);
      list.push({ name: split, color: '--good', data: of(part, (e) => e.loss), width: 1.5, points: true });
    }
    return list;
  },
  score() {
    const list = [];
    for (const split of splitsOf(evaluations)) {
      const part = evaluations.filter((e) => e.split === split);
      const names = Object.keys(part[0].metrics ?? {});
      const title = `${split} ${scoreName}`;
      list.push({ name: title, color: '--good', data: of(part, (e) => e.score), width: 2, points: true });
      names.filter((name) => name !== scoreName).forEach((name, i) => {
        const color = ['--accent', '--violet', '--teal', '--bad'][i % 4];
        list.push({ name, color, data: of(part, (e) => e.metrics?.[name]), width: 1, dash: i >= 4 });
      });
    }
    if (other) {
      list.push({ name: `${parameters.get('with')} ${other.scoreName}`, color: '--other', data: of(other.evaluations, (e) => e.score), width: 1.5, dash: true, points: true });
    }
    baselines.forEach(({ name, metric, value }, i) => {
      const data = [[0, steps.step.at(-1) ?? 1], [value, value]];
      list.push({ name: `${name}: ${metric}`, color: i ? '--dim' : '--warn', data, width: 1.5, dash: true, points: false, level: true });
    });
    const best = evaluations.filter((e) => e.best);
    list.push({ name: 'best', color: '--warn', data: of(best, (e) => e.score), star: true }); // Draw it on top.
    return list;
  },
  lr: (s) => [
    { name: '', color: '--violet', data: [s.step, s.lr], width: 1.5 },
    ...(other ? [{ name: parameters.get('with'), color: '--other', data: [other.step, other.lr], width: 1.5, dash: true }] : []),
  ],
  norm: (s) => noisy(s, 'norm', '', '--warn'),
  tokens: (s) => noisy(s, 'tokens', '', '--teal'),
};

const units = { score: ' %' };

// scoreRange pads the score axis without exceeding 100.
function scoreRange(u, min, max) {
  if (min == null) return [0, 100];
  const margin = max > min ? (max - min) / 10 : 10;
  return [min < 0 ? min - margin : Math.max(0, min - margin), Math.min(100, max + margin)];
}

let logarithmic = false; // This applies to the loss axis.
const drawn = {}; // This maps chart names to their uPlot instance and series.

// color resolves a CSS variable, which a canvas cannot use directly.
const probe = document.body.appendChild(document.createElement('i'));
function color(variable) {
  probe.style.color = `var(${variable})`;
  return getComputedStyle(probe).color;
}

// drawStar marks the best evaluation.
function drawStar(u, index) {
  const { ctx } = u;
  const size = 7 * devicePixelRatio;
  ctx.save();
  ctx.fillStyle = color('--warn');
  u.data[0].forEach((x, i) => {
    const y = u.data[index][i];
    if (y == null) return;
    const [left, top] = [u.valToPos(x, 'x', true), u.valToPos(y, 'y', true)];
    ctx.beginPath();
    for (let k = 0; k < 10; k++) {
      const r = k % 2 ? size * 0.45 : size;
      const angle = (k * Math.PI) / 5 - Math.PI / 2;
      ctx.lineTo(left + r * Math.cos(angle), top + r * Math.sin(angle));
    }
    ctx.fill();
  });
  ctx.restore();
  return false; // Suppress uPlot's default markers.
}

// drawMarks draws a vertical line for each mark, and a label where there is room.
function drawMarks(u) {
  const { ctx, bbox } = u;
  const scale = devicePixelRatio;
  const taken = [0, 0]; // Each kind of mark has its own row of labels.
  ctx.save();
  Object.assign(ctx, { font: `${11 * scale}px system-ui, sans-serif`, textAlign: 'left', lineWidth: scale });
  ctx.setLineDash([3 * scale, 3 * scale]);
  for (const { step, label } of marks) {
    if (step < u.scales.x.min || step > u.scales.x.max) continue;
    const row = label === 'new leader' ? 1 : 0;
    const x = u.valToPos(step, 'x', true);
    ctx.strokeStyle = color(row ? '--violet' : '--bad');
    ctx.beginPath();
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
    ctx.stroke();

    const width = ctx.measureText(` ${label} `).width;
    const left = x + width > bbox.left + bbox.width ? x - width : x;
    if (left < taken[row]) continue;
    taken[row] = left + width;
    ctx.fillStyle = ctx.strokeStyle;
    ctx.fillText(` ${label} `, left, bbox.top + (8 + 13 * row) * scale);
  }
  ctx.restore();
}

function create(name, series) {
  const element = $(name);
  const axis = {
    stroke: color('--dim'), font: '11px system-ui, sans-serif',
    grid: { stroke: color('--line'), width: 1 }, ticks: { show: false },
  };
  const options = {
    width: element.clientWidth,
    height: element.closest('.wide') ? 260 : 170,
    legend: { show: false },
    padding: [12, 20, 0, 0],
    scales: { y: name === 'score' ? { range: scoreRange } : { distr: name === 'loss' && logarithmic ? 3 : 1 }, x: { time: false, range: (u, min, max) => [min ?? 0, max ?? 1] } },
    axes: [
      { ...axis, size: 28, values: (u, at) => at.map((v) => (Number.isInteger(v) ? format(v).replace(/\.0+$/, '') : '')) },
      { ...axis, size: 52, values: (u, at) => at.map((v) => (v == null ? '' : +v.toPrecision(6) + (units[name] ?? ''))) },
    ],
    cursor: {
      sync: { key: 'steps' }, drag: { x: true, y: false, setScale: false }, points: { size: 7 },
      bind: { dblclick: () => () => { setZoom(null); return null; } },
    },
    series: [{}, ...series.map((s, i) => ({
      stroke: color(s.color),
      alpha: s.faint ? 0.28 : 1,
      width: s.star ? 0 : s.width ?? 1,
      dash: s.dash ? [5, 4] : undefined,
      spanGaps: true,
      points: s.star ? { show: (u) => drawStar(u, i + 1) } : {
        show: s.points ?? ((u) => u.data[0].length < 3), size: 6, fill: color(s.color), // A lone point has no line.
      },
    }))],
    hooks: {
      draw: [drawMarks],
      setSelect: [(u) => {
        if (u.select.width < 4) return;
        setZoom({ min: u.posToVal(u.select.left, 'x'), max: u.posToVal(u.select.left + u.select.width, 'x') });
        u.setSelect({ left: 0, width: 0, top: 0, height: 0 }, false);
      }],
      setCursor: [(u) => legend(name, u.cursor.idx)],
    },
  };
  return new uPlot(options, [[]], element);
}

// legend shows the values at the cursor, or else the last visible ones.
function legend(name, index) {
  const { chart, series } = drawn[name] ?? {};
  if (!chart) return;
  const [x, ...values] = chart.data;
  const at = index ?? (zoom ? x.findLastIndex((step) => step <= zoom.max) : x.length - 1);
  const namesStep = index != null || Boolean(zoom);
  const entry = (...children) => {
    const span = document.createElement('span');
    span.append(...children);
    return span;
  };
  const entries = series.flatMap((s, i) => {
    let k = at;
    while (k >= 0 && values[i][k] == null) k--;
    if (k < 0 || s.star) return [];
    const swatch = Object.assign(document.createElement('i'), { className: s.dash ? 'dash' : s.faint ? 'faint' : '' });
    swatch.style.color = `var(${s.color})`;
    const earlier = namesStep && k < at && !s.level ? ` (step ${x[k]})` : '';
    return [entry(swatch, `${s.name} ${format(values[i][k])}`.trim() + (units[name] ?? '') + earlier), ' '];
  });
  if (x[at] != null) entries.unshift(entry(namesStep ? `step ${x[at]}:` : 'latest:'), ' ');
  const element = $(`${name}-legend`);
  element.style.minHeight = index == null ? '' : `${element.offsetHeight}px`; // Keep the chart still.
  element.replaceChildren(...entries);
}

let drawPending = false;
function draw() {
  if (drawPending) return;
  drawPending = true;
  requestAnimationFrame(() => {
    drawPending = false;
    const shown = zoom?.steps ? joined(zoom.steps, steps, Math.ceil(zoom.max) + 1) : steps;
    const onePoint = steps.step.at(-1) === 1 && !other && $('head').querySelector('.pill.finished'); // A fitted head has no curve.
    $('charts').hidden = Boolean(onePoint) || steps.step.length === 0 && evaluations.length === 0;
    if ($('charts').hidden) return;
    const last = Math.max(steps.step.at(-1) ?? 1, other?.step.at(-1) ?? 1, 2);
    for (const [name, make] of Object.entries(charts)) {
      const series = make(shown);
      const shape = series.map((s) => s.name + s.color).join();
      if (drawn[name]?.shape !== shape) {
        drawn[name]?.chart.destroy();
        drawn[name] = { chart: create(name, series), shape };
      }
      drawn[name].series = series;
      const { chart } = drawn[name];
      const tables = series.map((s) => s.data);
      chart.batch(() => {
        chart.setData(uPlot.join(tables), false);
        chart.setScale('x', zoom ? { min: zoom.min, max: zoom.max } : { min: 0, max: last });
      });
      if (chart.cursor.idx == null || chart.cursor.left < 0) legend(name, null);
    }
  });
}

function redrawAll() {
  for (const name of Object.keys(drawn)) {
    drawn[name].chart.destroy();
    delete drawn[name];
  }
  draw();
}

let zooming = 0;
async function setZoom(to) {
  const request = ++zooming;
  zoom = to && { ...to, min: Math.max(0, to.min) };
  draw();
  if (!zoom) return;
  const part = await fetchSteps(Math.max(0, Math.floor(zoom.min) - 1), Math.ceil(zoom.max) + 1);
  if (!part || request !== zooming) return;
  zoom.steps = part;
  draw();
}

new ResizeObserver(() => {
  for (const [name, { chart }] of Object.entries(drawn)) {
    const width = $(name).clientWidth;
    if (width && width !== chart.width) chart.setSize({ width, height: chart.height });
  }
}).observe($('charts'));

// ---- server-sent events

function live(on, text) {
  $('live').textContent = text;
  $('live').classList.toggle('on', on);
}

const state = () => $('head').querySelector('h1').dataset.state;

function applyMessage(message) {
  if (message.first || message.job !== job) {
    if (message.job !== job) setZoom(null);
    job = message.job;
    run = message.run;
    steps = emptySteps();
    added = 0;
    evaluations = [];
    if (message.first) other = null;
  }
  if (message.steps) {
    if (steps.step.length > 0) added += message.steps.step.length;
    steps = joined(steps, message.steps);
  }
  if (message.evaluations) evaluations = message.evaluations;
  if (message.other) other = { ...emptySteps(), ...message.other.steps, evaluations: message.other.evaluations ?? [], scoreName: message.other.scoreName };
  for (const [id, html] of Object.entries(message.parts ?? {})) patch($(id), html);
  marks = message.marks ?? [];
  scoreName = message.scoreName;
  baselines = message.baselines ?? [];
  if (message.parts?.head) live(state() === 'live', state());
  const isFinal = state() !== 'live' && added > 0 && steps.step.at(-1) > maxPoints;
  if (added > maxPoints / 2 || isFinal) thin();
  document.title = `${$('head').querySelector('h1').firstChild.data.trim()} · dpt`;
  draw();
}

// The server sends something every two seconds. A paused one keeps its connections open.
const silenceLimit = 7000;
let source = null;
let timer = 0;

function disconnect() {
  clearTimeout(timer);
  source?.close();
  source = null;
}

function heard() {
  clearTimeout(timer);
  timer = setTimeout(lost, silenceLimit);
  $('gone').hidden = true;
  $('locked').hidden = true;
}

// lost says that the page is out of date, and reconnects.
async function lost() {
  disconnect();
  timer = setTimeout(listen, 2000);
  const ended = state() === 'ended'; // A coordinator exits with its job.
  live(false, ended ? 'ended' : 'reconnecting…');
  const pills = document.querySelectorAll(':is(#head, #jobs, #workers, #replicas) .pill:not(.finished, .failed)');
  for (const pill of pills) Object.assign(pill, { className: 'pill', textContent: 'unknown' });
  $('left')?.remove();

  const request = { method: 'HEAD', cache: 'no-store', signal: AbortSignal.timeout(1000) };
  const response = await fetch('static/dashboard.css', request).catch(() => null);
  $('locked').hidden = response?.status !== 403;
  $('gone').hidden = ended || response != null;
}

// Hidden tabs disconnect, because browsers allow only six connections per server.
function listen() {
  disconnect();
  if (document.hidden) return;
  timer = setTimeout(lost, 2 * silenceLimit); // The first message may need to read many runs.
  source = new EventSource(`events${location.search}`);
  source.onmessage = (event) => {
    heard();
    applyMessage(JSON.parse(event.data));
  };
  source.addEventListener('keepalive', heard);
  source.onerror = lost;
}
document.addEventListener('visibilitychange', listen);

// ---- keyboard and theme

function setTheme(to) {
  if (to) document.documentElement.dataset.theme = to;
  redrawAll();
}

function toggleTheme() {
  const dark = getComputedStyle(document.documentElement).colorScheme === 'dark'
    || !document.documentElement.dataset.theme && matchMedia('(prefers-color-scheme: dark)').matches;
  const theme = dark ? 'light' : 'dark';
  try { localStorage.setItem('theme', theme); } catch { /* Storage may be disabled. */ }
  setTheme(theme);
}
function toggleLog() {
  logarithmic = !logarithmic;
  $('log').setAttribute('aria-pressed', logarithmic);
  redrawAll();
}
$('log').addEventListener('click', toggleLog);
$('theme').hidden = false;
$('theme').addEventListener('click', toggleTheme);
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', redrawAll);

function magnify(by, shift = 0) {
  const [min, max] = zoom ? [zoom.min, zoom.max] : [0, steps.step.at(-1) ?? 1];
  const [middle, half] = [(min + max) / 2 + shift * (max - min), ((max - min) / 2) * by];
  if (half >= 1) setZoom(middle - half <= 0 && middle + half >= (steps.step.at(-1) ?? 1) ? null : { min: middle - half, max: middle + half });
}
const keys = {
  d: toggleTheme, l: toggleLog, 0: () => setZoom(null), '+': () => magnify(0.5), '-': () => magnify(2),
  '[': () => magnify(1, -0.25), ']': () => magnify(1, 0.25),
};
document.addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  keys[event.key]?.();
});

try { setTheme(localStorage.getItem('theme')); } catch { /* Storage may be disabled. */ }
listen();
