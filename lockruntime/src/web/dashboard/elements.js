// Creates elements, and changes them in place.

// Keys and names can contain anything, so they are only inserted as text.
function element(name, style, ...children) {
  const made = document.createElement(name);
  if (style) made.className = style;
  made.append(...children);
  return made;
}

// The server has escaped the keys. No other text may turn its line around either.
const clean = text => String(text).replace(/\p{Bidi_Control}/gu, '\ufffd');

function set(node, text, style) {
  if (node.textContent !== clean(text)) node.textContent = clean(text);
  if (style !== undefined && node.className !== style) node.className = style;
}

// A narrow page has no table heads, so each cell carries the name of its column.
function cells(...names) {
  return names.map(name => {
    const cell = element('td');
    if (name) cell.dataset.name = name;
    return cell;
  });
}

function fill(targets, values) {
  values.forEach(([text, style = ''], index) => set(targets[index], text, text === '–' ? style + ' empty' : style));
}

function table(style, ...titles) {
  const head = element('thead', '', element('tr', '', ...titles.map(title => element('th', '', title))));
  return element('table', style, head, element('tbody'));
}

// Gives `parent` one child for each item, and keeps the child that an item already has.
function sync(parent, items, idOf, create, update) {
  const before = parent.byId || new Map(), after = parent.byId = new Map();
  for (const item of items) {
    const id = idOf(item), node = before.get(id) || create(item);
    after.set(id, node);
    update(node, item);
  }
  for (const [id, node] of before) {
    if (after.has(id)) continue;
    // The focus must not land on another holder's button.
    if (node.contains(document.activeElement)) parent.closest('[tabindex]')?.focus({ preventScroll: true });
    node.remove();
  }
  arrange(parent, [...after.values()]);
}

// Puts `nodes` into `parent` in this order. Reading the selection or the scrolling forces a layout,
// so that only happens before the first move, and only if the order has changed.
function arrange(parent, nodes) {
  const places = new Map([...parent.children].map((node, place) => [node, place]));
  const present = nodes.filter(node => places.has(node));
  const isBefore = (a, b) => places.get(a) < places.get(b);
  let staying = present, restore = () => {};
  if (present.some((node, index) => index > 0 && isBefore(node, present[index - 1]))) {
    // A move takes a node's focus, selection and scrolling, so others move around it if they can.
    const { anchorNode, focusNode } = getSelection();
    const inUse = [document.activeElement, anchorNode, focusNode].map(part => present.find(node => node.contains(part)));
    for (const fixed of [...inUse, ...present.filter(node => node.classList.contains('open'))]) {
      const at = staying.indexOf(fixed);
      if (at >= 0) staying = staying.filter((node, index) => isBefore(node, fixed) === index < at);
    }
    staying = longestInOrder(staying, isBefore);
    const kept = new Set(staying);
    restore = saveState(present.filter(node => !kept.has(node)));
  }
  let next = null;
  for (const node of [...nodes].reverse()) {
    if (node === staying.at(-1)) staying.pop();
    else parent.insertBefore(node, next);
    next = node;
  }
  restore();
}

// The longest subsequence of `nodes` that is in order already.
function longestInOrder(nodes, isBefore) {
  // `ends[n]` is the earliest node that ends such a subsequence of n + 1 nodes.
  const ends = [], previous = new Map(), longest = [];
  for (const node of nodes) {
    const length = ends.findLastIndex(end => isBefore(end, node)) + 1;
    previous.set(node, ends[length - 1]);
    ends[length] = node;
  }
  for (let node = ends.at(-1); node; node = previous.get(node)) longest.push(node);
  return longest.reverse();
}

// Returns a function that gives these nodes their focus, selection and scrolling back.
function saveState(nodes) {
  const isInside = part => nodes.some(node => node.contains(part));
  const focused = document.activeElement, { anchorNode, anchorOffset, focusNode, focusOffset } = getSelection();
  const boxes = nodes.flatMap(node => [...node.querySelectorAll('.scrolls')]).map(box => [box, box.scrollLeft, box.scrollTop]);
  return () => {
    if (isInside(focused)) focused.focus({ preventScroll: true });
    if (isInside(anchorNode) || isInside(focusNode)) getSelection().setBaseAndExtent(anchorNode, anchorOffset, focusNode, focusOffset);
    for (const [box, left, top] of boxes) box.scrollTo(left, top);
  };
}
