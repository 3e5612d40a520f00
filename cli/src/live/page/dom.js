// Builds elements and formats values. A string always becomes a text node, never markup.

import { patchChildren } from "./patch.js";

// Control characters, and characters that hide or reorder text.
const UNPRINTABLE = /[\p{Cc}\u200b\u2028-\u202e\u2066-\u2069\ufeff]/gu;
const UNITS = [
  { size: 1e12, symbol: "T" },
  { size: 1e9, symbol: "G" },
  { size: 1e6, symbol: "M" },
  { size: 1e3, symbol: "k" },
];

function printable(text) {
  return String(text).replace(UNPRINTABLE, (char) => `\\u{${char.codePointAt(0).toString(16)}}`);
}

// Flattens the list, and skips null, undefined and false.
function toNodes(children) {
  return children
    .flat(Infinity)
    .filter((child) => child != null && child !== false)
    .map((child) => (child instanceof Node ? child : new Text(printable(child))));
}

// Creates an element from a tag with classes, such as "span.pill.bad".
export function el(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag);
  element.classList.add(...classes);
  element.append(...toNodes(children));
  return element;
}

export function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...toNodes(children));
  return element;
}

// Names the item that an element shows. The element then follows its item when a list changes its order.
export function keyed(keyParts, element) {
  element.dataset.key = JSON.stringify(keyParts);
  return element;
}

// Updates the contents of an element.
export function fill(id, ...children) {
  patchChildren(document.getElementById(id), toNodes(children));
}

export function pill(text, tone) {
  return el(`span.pill.${tone}`, text);
}

export function meter(share, tone) {
  const bar = el(`span.${tone}`);
  bar.style.width = `${Math.min(share || 0, 1) * 100}%`;
  return el("span.meter", bar);
}

// One line that ends in an ellipsis if it is too long. Its tooltip has the whole text.
export function clipped(text) {
  const line = el("div.clipped.muted", text);
  line.title = line.textContent;
  return line;
}

// Formats 1234567 as 1.2M, and an unknown value as a dash.
export function short(value) {
  if (value == null) return "–";
  const unit = UNITS.find(({ size }) => value >= size);
  if (unit) return (value / unit.size).toFixed(1) + unit.symbol;
  const isFraction = value > 0 && value < 1;
  return value.toFixed(isFraction ? 1 : 0);
}

// Formats the country and the autonomous system of an address as "NL, AS64500 Example".
export function originText({ country, asn, asName }) {
  return [country, asn && `AS${asn} ${asName ?? ""}`.trim()].filter(Boolean).join(", ");
}

export function percent(share, digits = 0) {
  return `${(share * 100).toFixed(digits)}%`;
}

export function clock(timeMs) {
  return timeMs == null ? "–" : new Date(timeMs).toLocaleTimeString("en-GB");
}

export function duration(ms) {
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 120) return `${seconds} s`;
  return seconds < 7200 ? `${Math.floor(seconds / 60)} min` : `${Math.floor(seconds / 3600)} h`;
}

export function sum(items, value) {
  return items.reduce((total, item) => total + value(item), 0);
}
