// Describes views as plain objects, and updates the DOM to match them.
//
// Nothing here parses HTML, so text is always text. Elements are updated in place, which preserves the keyboard focus,
// the text selection and what the user has typed.

/** @typedef {{ tag: string, props: Props, children: Child[] }} Tag */
/** @typedef {Tag | string} Child */
/** @typedef {Child | number | false | null | undefined | Views} View */
/** @typedef {{ readonly [index: number]: View, [Symbol.iterator](): Iterator<View> }} Views */
/**
 * Attributes, and these special entries: `key` identifies an element among its siblings, `onNAME` is an event handler,
 * and `value` and `checked` set the state of a form control.
 * @typedef {Record<string, unknown>} Props
 */

const SVG = 'http://www.w3.org/2000/svg';
/** Characters that reorder the text around them, with which one name could pose as another. */
const BIDI_CONTROLS = /[\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g;

/** The description that each element was last updated to. @type {WeakMap<Node, Tag>} */
const rendered = new WeakMap();

/**
 * Describes an element, such as `h('td.number', { title: 'Waiters' }, 3)`.
 * @param {string} selector A tag name, optionally followed by classes.
 * @param {Props | null} [props]
 * @param {View[]} children
 * @returns {Tag}
 */
export function h(selector, props, ...children) {
  const [tag = 'div', ...classes] = selector.split('.');
  if (typeof props?.class === 'string' && props.class) classes.push(props.class);
  return { tag, props: { ...props, class: classes.join(' ') || undefined }, children: flatten(children, []) };
}

/**
 * Replaces the characters that match `pattern` with their code points, such as `‹U+202E›`.
 * @param {string} text
 * @param {RegExp} pattern
 * @returns {string}
 */
export function reveal(text, pattern) {
  return text.replace(pattern, (found) => `‹U+${found.codePointAt(0)?.toString(16).toUpperCase().padStart(4, '0')}›`);
}

/**
 * Makes the children of `parent` match `view`.
 * @param {Element} parent
 * @param {View} view
 * @returns {void}
 */
export function render(parent, view) {
  const focused = ancestry(document.activeElement);
  updateChildren(parent, flatten(view, []));

  // If the focused control is gone or disabled, the keyboard continues from what surrounded it.
  const heir = focused.find((it) => it.isConnected && !it.matches(':disabled'));
  if (heir instanceof HTMLElement && heir !== focused[0]) {
    heir.tabIndex = -1;
    heir.focus({ preventScroll: true });
  }
}

/** @type {(element: Element | null) => Element[]} */
function ancestry(element) {
  return element ? [element, ...ancestry(element.parentElement)] : [];
}

/** @type {(view: View, into: Child[]) => Child[]} */
function flatten(view, into) {
  if (view === false || view === null || view === undefined || view === '') return into;
  if (typeof view !== 'object') into.push(reveal(String(view), BIDI_CONTROLS));
  else if ('tag' in view) into.push(view);
  else for (const child of view) flatten(child, into);
  return into;
}

/**
 * Elements are reused if they have the same tag and key or, without a key, the same tag and first class.
 * @type {(child: Child | undefined) => string}
 */
function identity(child) {
  if (typeof child !== 'object') return '';
  const { key, class: classes } = child.props;
  if (typeof key === 'string' || typeof key === 'number') return `${child.tag}#${key}`;
  return `${child.tag}.${typeof classes === 'string' ? classes.split(' ', 1).join() : ''}`;
}

/** @type {(parent: Element, children: Child[]) => void} */
function updateChildren(parent, children) {
  /** @type {Map<string, ChildNode[]>} */
  const reusable = new Map();
  for (const node of [...parent.childNodes].reverse()) {
    const id = node instanceof Element && !rendered.has(node) ? 'foreign' : identity(rendered.get(node));
    const same = reusable.get(id);
    if (same) same.push(node);
    else reusable.set(id, [node]);
  }
  const nodes = children.map((child) => update(reusable.get(identity(child))?.pop(), child, parent));
  for (const unused of [...reusable.values()].flat()) unused.remove();

  // Moving an element would take the focus from it, so its siblings move instead.
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next || node.contains(document.activeElement)) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @type {(node: ChildNode | undefined, child: Child, parent: Element) => ChildNode} */
function update(node, child, parent) {
  if (typeof child === 'string') {
    if (node && node.nodeValue !== child) node.nodeValue = child;
    return node ?? document.createTextNode(child);
  }
  const element = node instanceof Element ? node : create(child.tag, parent);
  const before = rendered.get(element)?.props ?? {};
  rendered.set(element, child);
  updateChildren(element, child.children);
  for (const name of Object.keys({ ...before, ...child.props })) {
    if (before[name] !== child.props[name] || name === 'checked') setProp(element, name, child.props[name], !node);
  }
  return element;
}

/** @type {(tag: string, parent: Element) => Element} */
function create(tag, parent) {
  return tag === 'svg' || parent.namespaceURI === SVG
    ? document.createElementNS(SVG, tag)
    : document.createElement(tag);
}

/** @type {(element: Element, name: string, value: unknown, isNew: boolean) => void} */
function setProp(element, name, value, isNew) {
  if (name === 'key') return;
  if (name.startsWith('on')) Reflect.set(element, name, value ?? null);
  else if (name === 'checked') Reflect.set(element, name, Boolean(value));
  else if (name === 'value' && element.matches('input, textarea, select')) {
    // A late update must not overwrite what the user is typing.
    if (isNew || element !== document.activeElement) Reflect.set(element, name, value ?? '');
  } else if (typeof value === 'string' || typeof value === 'number') element.setAttribute(name, String(value));
  else element.toggleAttribute(name, value === true);
}
