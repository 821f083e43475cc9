// The dashboard's script: it puts the parts in place that the server sends, and draws the charts.
// All HTML comes from the server, whose templates escape it; nothing here makes HTML from data.
const $ = (id) => document.getElementById(id);
const parameters = new URLSearchParams(location.search);

// ---- parts of the page

const trusted = window.trustedTypes?.createPolicy('parts', { createHTML: (text) => text })
  ?? { createHTML: (text) => text };

// place changes an element's content to the HTML. What stays the same keeps its element, so that
// focus, selection and a click that is under way survive.
function place(element, html) {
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
        if (!b.hasAttribute(name) && name !== 'open') a.removeAttribute(name); // a person opens details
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
const none = () => Object.fromEntries(fields.map((f) => [f, []]));
// A chart has no more points than a screen has columns; beyond it every second one goes.
const mostPoints = 6000;

let job = '';
let steps = none(); // of the job, thinned
let evaluations = [];
let other = null; // steps and evaluations of the job to compare with
let zoom = null; // {min, max, steps}: a part of the steps, exactly

function append(news) {
  for (const f of fields) steps[f].push(...news[f]);
  if (steps.step.length > mostPoints) {
    const last = steps.step.length - 1;
    for (const f of fields) steps[f] = steps[f].filter((_, i) => i % 2 === 0 || i === last);
  }
}

async function fetchSteps(of, after, through, points) {
  const answer = await fetch(`/steps?${new URLSearchParams({ job: of, after, through, points })}`);
  if (!answer.ok) throw new Error(await answer.text());
  return { ...none(), ...await answer.json() };
}

// ---- charts

// smooth averages over about a fiftieth of the points, the last ones more.
function smooth(values) {
  const keep = 1 - 1 / Math.max(1, values.length / 50);
  let sum = 0;
  let weight = 0;
  return values.map((v) => {
    sum = sum * keep + v;
    weight = weight * keep + 1;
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

// Each chart is a list of series: name, colour, [steps, values], and how it looks.
const charts = {
  loss(s) {
    const list = [
      { name: '', colour: '--accent', data: [s.step, s.loss], faint: true },
      { name: 'training', colour: '--accent', data: [s.step, smooth(s.loss)], width: 2 },
    ];
    for (const split of splitsOf(evaluations)) {
      const part = evaluations.filter((e) => e.split === split);
      list.push({ name: split, colour: '--good', data: of(part, (e) => e.loss), width: 1.5, points: true });
    }
    if (other) list.push({ name: parameters.get('with'), colour: '--other', data: [other.step, smooth(other.loss)], width: 1.5, dash: true });
    return list;
  },
  score() {
    const list = [];
    for (const split of splitsOf(evaluations)) {
      const part = evaluations.filter((e) => e.split === split);
      list.push({ name: split, colour: '--good', data: of(part, (e) => e.score), width: 2, points: true });
    }
    if (other) {
      list.push({ name: parameters.get('with'), colour: '--other', data: of(other.evaluations, (e) => e.score), width: 1.5, dash: true, points: true });
    }
    const best = evaluations.filter((e) => e.best);
    list.push({ name: 'best', colour: '--warn', data: of(best, (e) => e.score), star: true }); // above all others
    return list;
  },
  lr: (s) => [
    { name: '', colour: '--violet', data: [s.step, s.lr], width: 1.5 },
    ...(other ? [{ name: parameters.get('with'), colour: '--other', data: [other.step, other.lr], width: 1.5, dash: true }] : []),
  ],
  norm: (s) => [
    { name: '', colour: '--warn', data: [s.step, s.norm], faint: true },
    { name: 'mean', colour: '--warn', data: [s.step, smooth(s.norm)], width: 1.5 },
    ...(other ? [{ name: parameters.get('with'), colour: '--other', data: [other.step, smooth(other.norm)], width: 1.5, dash: true }] : []),
  ],
  tokens: (s) => [
    { name: '', colour: '--teal', data: [s.step, s.tokens], faint: true },
    { name: 'mean', colour: '--teal', data: [s.step, smooth(s.tokens)], width: 1.5 },
    ...(other ? [{ name: parameters.get('with'), colour: '--other', data: [other.step, smooth(other.tokens)], width: 1.5, dash: true }] : []),
  ],
};

const units = { score: ' %' };

// scoreRange is that of the axis for scores: a little more than there is, and never beyond 100.
function scoreRange(u, min, max) {
  if (min == null) return [0, 100];
  const margin = max > min ? (max - min) / 10 : 10;
  return [min < 0 ? min - margin : Math.max(0, min - margin), Math.min(100, max + margin)];
}

let logarithmic = false; // the loss's axis
const drawn = {}; // by name: the uPlot and what its series are

// colour is a variable of the style sheet as the theme has it, since a canvas knows no variables.
const probe = document.body.appendChild(document.createElement('i'));
function colour(variable) {
  probe.style.color = `var(${variable})`;
  return getComputedStyle(probe).color;
}

// drawStar marks the best evaluation.
function drawStar(u, index) {
  const { ctx } = u;
  const size = 7 * devicePixelRatio;
  ctx.save();
  ctx.fillStyle = colour('--warn');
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
  return false; // no points of uPlot's own
}

function create(name, series) {
  const element = $(name);
  const axis = {
    stroke: colour('--dim'), font: '11px system-ui, sans-serif',
    grid: { stroke: colour('--line'), width: 1 }, ticks: { show: false },
  };
  const options = {
    width: element.clientWidth,
    height: element.closest('.wide') ? 260 : 170,
    legend: { show: false },
    padding: [12, 8, 0, 0],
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
      stroke: colour(s.colour),
      alpha: s.faint ? 0.28 : 1,
      width: s.star ? 0 : s.width ?? 1,
      dash: s.dash ? [5, 4] : undefined,
      spanGaps: true,
      points: s.star ? { show: (u) => drawStar(u, i + 1) } : {
        show: s.points ?? ((u) => u.data[0].length < 3), size: 6, fill: colour(s.colour), // a single point has no line
      },
    }))],
    hooks: {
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

// legend says the values at the cursor, or the last ones.
function legend(name, index) {
  const { chart, series } = drawn[name] ?? {};
  if (!chart) return;
  const [x, ...values] = chart.data;
  const at = index ?? x.length - 1;
  const text = series.map((s, i) => {
    if (s.star || s.name === '' && series[i + 1]?.colour === s.colour) return '';
    let k = at;
    while (k >= 0 && values[i][k] == null) k--;
    return k < 0 ? '' : `${s.name} ${format(values[i][k])}`.trim() + (units[name] ?? '');
  }).filter(Boolean).join(' · ');
  $(`${name}-legend`).textContent = index == null || x[at] == null ? text : `step ${x[at]}: ${text}`;
}

let due = false;
function draw() {
  if (due) return;
  due = true;
  requestAnimationFrame(() => {
    due = false;
    const shown = zoom?.steps ?? steps;
    $('charts').hidden = steps.step.length === 0 && evaluations.length === 0;
    if ($('charts').hidden) return;
    const last = Math.max(steps.step.at(-1) ?? 1, other?.step.at(-1) ?? 1, 2);
    for (const [name, make] of Object.entries(charts)) {
      const series = make(shown);
      const shape = series.map((s) => s.name + s.colour).join();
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
  const mine = ++zooming;
  zoom = to && { ...to, min: Math.max(0, to.min) };
  draw();
  if (!zoom) return;
  try {
    const part = await fetchSteps(job, Math.max(0, Math.floor(zoom.min) - 1), Math.ceil(zoom.max) + 1, 4000);
    if (mine !== zooming) return;
    zoom.steps = part;
    draw();
  } catch (error) {
    live(false, error.message);
  }
}

new ResizeObserver(() => {
  for (const [name, { chart }] of Object.entries(drawn)) {
    const width = $(name).clientWidth;
    if (width && width !== chart.width) chart.setSize({ width, height: chart.height });
  }
}).observe($('charts'));

// ---- what the server sends

function live(on, text) {
  $('live').textContent = text;
  $('live').classList.toggle('on', on);
}

function take(message) {
  if (message.first || message.job !== job) {
    if (message.job !== job) setZoom(null);
    job = message.job;
    steps = none();
    evaluations = [];
  }
  if (message.steps) append(message.steps);
  if (message.evaluations) evaluations = message.evaluations;
  if (message.other) other = { ...none(), ...message.other.steps, evaluations: message.other.evaluations ?? [] };
  for (const [id, html] of Object.entries(message.parts ?? {})) place($(id), html);
  document.title = `${$('head').querySelector('h1').firstChild.data.trim()} · dpt`;
  draw();
}

// A page that nobody sees takes no connection: browsers allow only six to a server.
let source = null;
function listen() {
  if (document.hidden) {
    source?.close();
    source = null;
    return;
  }
  if (source) return;
  source = new EventSource(`/events${location.search}`);
  source.onopen = () => live(true, 'live');
  source.onmessage = (event) => take(JSON.parse(event.data));
  source.onerror = () => {
    const over = $('head').querySelector('.pill.finished, .pill.failed, .pill.cancelled');
    live(false, over ? 'not connected' : 'connecting…'); // a coordinator of one job ends with it
    if (source.readyState !== EventSource.CLOSED) return; // the browser tries again by itself
    source = null;
    setTimeout(listen, 2000);
  };
}
document.addEventListener('visibilitychange', listen);

// ---- keyboard, theme, forms

function setTheme(to) {
  if (to) document.documentElement.dataset.theme = to;
  redrawAll();
}

function toggleTheme() {
  const dark = getComputedStyle(document.documentElement).colorScheme === 'dark'
    || !document.documentElement.dataset.theme && matchMedia('(prefers-color-scheme: dark)').matches;
  const theme = dark ? 'light' : 'dark';
  try { localStorage.setItem('theme', theme); } catch { /* a browser that keeps nothing */ }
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
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches?.('input, textarea, select')) return;
  keys[event.key]?.();
});

document.addEventListener('submit', (event) => {
  event.preventDefault();
  const question = event.submitter?.dataset.confirm;
  if (!question || confirm(question)) send(event.target);
});

// send sends a form, and says beside it what is wrong. The page shows what has changed by itself.
async function send(form) {
  const say = (text) => { (form.querySelector('output') ?? $('live')).textContent = text; };
  try {
    const body = new URLSearchParams(new FormData(form));
    if (form.hasAttribute('data-answer')) say('…');
    const answer = await fetch(form.action, { method: 'POST', body, redirect: 'manual' });
    if (form.hasAttribute('data-answer')) {
      say(await answer.text());
      form.querySelector('output').classList.toggle('answer', answer.ok);
      return;
    }
    if (answer.type !== 'opaqueredirect') throw new Error(await answer.text());
    say('');
    form.reset();
  } catch (error) {
    say(error.message);
  }
}

try { setTheme(localStorage.getItem('theme')); } catch { /* a browser that keeps nothing */ }
listen();
