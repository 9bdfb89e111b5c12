// Describes elements, and updates the document to match. Strings only ever become text nodes and attribute values.

/** @typedef {Record<string, string | number | boolean | undefined | ((event: Event) => unknown)>} Props */
/** @typedef {Tag | string | number | false | null | undefined | Children} Child */
/** @typedef {Array<Child>} Children */

class Tag {
  /** @param {string} name @param {Props} props @param {Child} children */
  constructor(name, props, children) {
    this.name = name;
    this.props = props;
    this.children = children;
  }
}

/**
 * Describes an element, such as `h("p.muted", "text")`. The prop `key` identifies it among its siblings, props that begin with `on`
 * are event handlers, and those that begin with `--` are CSS variables.
 * @param {string} selector @param {Props | Child} [first] @param {Children} rest
 */
export function h(selector, first, ...rest) {
  const [name = "div", ...classes] = selector.split(".");
  const hasProps = typeof first === "object" && first !== null && !Array.isArray(first) && !(first instanceof Tag);
  const props = { class: classes.join(" ") || undefined, ...(hasProps ? first : {}) };
  return new Tag(name, props, hasProps ? rest : [/** @type {Child} */ (first), rest]);
}

/** @type {WeakMap<Node, Tag>} */
const rendered = new WeakMap();

/** Writes what has no shape, changes the direction of the text or looks like a space as `\u202e`. @param {string} text */
function escapeInvisible(text) {
  const unit = (/** @type {string} */ one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return text.replace(/(?! )[\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}]/gu, (found) => found.split("").map(unit).join(""));
}

/** @param {Child} child @returns {(Tag | string)[]} */
function flatten(child) {
  if (Array.isArray(child)) return child.flatMap(flatten);
  if (child === false || child === null || child === undefined || child === "") return [];
  return [child instanceof Tag ? child : escapeInvisible(String(child))];
}

/** @param {Tag | string | undefined} item */
function identity(item) {
  return item instanceof Tag ? `${item.name}.${item.props.class}/${item.props.key}` : "text";
}

/**
 * Makes the children of an element match. Nodes are kept where possible, and with them the focus, the selection and typed text.
 * @param {Element} parent @param {Child} children
 */
export function patch(parent, children) {
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const node of parent.childNodes) {
    const id = identity(rendered.get(node));
    if (!unused.get(id)?.push(node)) unused.set(id, [node]);
  }
  const wanted = flatten(children).map((item) => ({ item, node: unused.get(identity(item))?.shift() }));
  for (const node of [...unused.values()].flat()) node.remove();
  let next = parent.firstChild;
  for (const { item, node: existing } of wanted) {
    const node = existing ?? (item instanceof Tag ? document.createElement(item.name) : document.createTextNode(item));
    if (item instanceof Tag) update(/** @type {HTMLElement} */ (node), item);
    else if (node.nodeValue !== item) node.nodeValue = item;
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @param {HTMLElement} element @param {Tag} tag */
function update(element, tag) {
  const before = rendered.get(element)?.props ?? {};
  rendered.set(element, tag);
  for (const name of Object.keys({ ...before, ...tag.props })) {
    const value = tag.props[name];
    if (name === "key" || value === before[name]) continue;
    if (name.startsWith("on")) Reflect.set(element, name, value ?? null);
    else if (name.startsWith("--")) element.style.setProperty(name, String(value ?? ""));
    else if (value === undefined || value === false) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  patch(element, tag.children);
}

/** Returns the value of the input or select that an event came from. @param {Event} event */
export function valueOf(event) {
  return /** @type {HTMLInputElement} */ (event.target).value;
}
