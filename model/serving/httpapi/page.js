"use strict";
// This script lists the prompts, renders the selected prompt's fields, and shows predictions.

const by = (id) => document.getElementById(id);
let prompts = [];

async function ask(path, body) {
  const headers = { "Content-Type": "application/json" };
  if (by("token").value) headers.Authorization = "Bearer " + by("token").value;
  const answer = await fetch(path, body && { method: "POST", headers, body: JSON.stringify(body) } || { headers });
  const data = await answer.json();
  if (answer.status === 401) by("token-row").hidden = false;
  if (!answer.ok) throw new Error(data.error.message);
  return data;
}

function element(name, text, className) {
  const e = document.createElement(name);
  if (text !== undefined) e.textContent = text;
  if (className) e.className = className;
  return e;
}

async function list() {
  try {
    prompts = (await ask("v1/models")).data;
    by("prompt").replaceChildren(...prompts.map((p) => element("option", p.id)));
    by("answer").replaceChildren();
    choose();
  } catch (e) {
    by("answer").replaceChildren(element("p", e.message, "error"));
  }
}

function choose() {
  const p = prompts[by("prompt").selectedIndex];
  by("about").textContent = p
    ? [p.task && "task " + p.task, p.length + " virtual tokens", p.step && "step " + p.step].filter(Boolean).join(", ")
    : "There is no prompt yet.";
  by("fields").replaceChildren(...((p && p.fields) || ["source"]).map((name) => {
    const label = element("label", name + " ");
    const area = element("textarea");
    area.name = name;
    label.append(area);
    return label;
  }));
}

function show(output, milliseconds) {
  const parts = [];
  if (typeof output === "string") {
    parts.push(element("p", output || "(nothing)", "text"));
  } else {
    parts.push(element("p", output.label, "text"));
    const table = element("table");
    for (const [label, value] of Object.entries(output.probabilities)) {
      const row = table.insertRow();
      row.insertCell().textContent = label;
      const meter = element("meter");
      meter.value = value;
      row.insertCell().append(meter);
      row.insertCell().textContent = (100 * value).toFixed(1) + " %";
    }
    parts.push(table);
  }
  parts.push(element("p", Math.round(milliseconds) + " ms", "time"));
  by("answer").replaceChildren(...parts);
}

by("form").addEventListener("submit", async (event) => {
  event.preventDefault();
  const p = prompts[by("prompt").selectedIndex];
  if (!p) return list();
  const input = Object.fromEntries([...by("fields").querySelectorAll("textarea")].map((t) => [t.name, t.value]));
  const began = performance.now();
  try {
    const path = p.labels ? "v1/classify" : "v1/generate";
    show((await ask(path, { prompt: p.id, inputs: [input] })).outputs[0], performance.now() - began);
  } catch (e) {
    by("answer").replaceChildren(element("p", e.message, "error"));
  }
});
by("prompt").addEventListener("change", choose);
by("token").addEventListener("change", list);
list();
