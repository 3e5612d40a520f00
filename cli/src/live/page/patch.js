// Updates the page in place, so that the focus, the selection and opened rows survive a refresh.
//
// Text that the user has selected keeps its value, and a row with the selection or the focus stays after its item is gone.
// Both get a class, so the page can show that they are not live.

const HELD = "held";
const GONE = "gone";

// Gives `parent` children that equal the wanted nodes.
export function patchChildren(parent, wantedNodes) {
  parent.classList.remove(HELD);
  const unused = Map.groupBy(parent.childNodes, identity);
  const children = wantedNodes.map((wanted) => {
    const existing = unused.get(identity(wanted))?.shift();
    return existing ? patch(existing, wanted) : wanted;
  });

  for (const node of [...unused.values()].flat()) {
    if (node.dataset?.key != null && isInUse(node)) {
      node.classList.add(GONE);
      children.splice([...parent.childNodes].indexOf(node), 0, node);
    } else {
      node.remove();
    }
  }
  arrange(parent, children);
}

export function hasHeldText() {
  return document.querySelector(`.${HELD}`) != null;
}

// An element's first class names its role. Further classes, such as tones, may change.
function identity(node) {
  return node.dataset?.key ?? `${node.nodeName}.${node.classList?.[0]}`;
}

function patch(node, wanted) {
  if (node instanceof Text) {
    patchText(node, wanted.data);
  } else {
    patchAttributes(node, wanted);
    patchChildren(node, [...wanted.childNodes]);
  }
  return node;
}

function patchText(node, text) {
  if (node.data === text) return;
  if (isSelected(node) && node.parentElement.closest("main")) node.parentElement.classList.add(HELD);
  else node.data = text;
}

function patchAttributes(element, wanted) {
  for (const name of new Set([...element.getAttributeNames(), ...wanted.getAttributeNames()])) {
    const value = wanted.getAttribute(name);
    // The user opens and closes rows.
    if (name === "open" || value === element.getAttribute(name)) continue;
    // The content security policy forbids setting a style as an attribute.
    if (name === "style") element.style.cssText = wanted.style.cssText;
    else if (value == null) element.removeAttribute(name);
    else element.setAttribute(name, value);
  }
}

// Puts the children in order. A node loses the focus and the selection when it moves, so the others move around such a node.
function arrange(parent, children) {
  let next = parent.firstChild;
  for (const child of children) {
    if (child !== next && child.parentNode === parent && isInUse(child)) {
      while (next !== child) {
        const displaced = next;
        next = next.nextSibling;
        displaced.remove();
      }
    }
    if (child === next) next = next.nextSibling;
    else parent.insertBefore(child, next);
  }
}

function isInUse(node) {
  return node.contains(document.activeElement) || isSelected(node);
}

function isSelected(node) {
  const selection = getSelection();
  return !selection.isCollapsed && selection.containsNode(node, true);
}
