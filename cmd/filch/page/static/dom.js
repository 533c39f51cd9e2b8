// Elements. What users wrote becomes text nodes and never markup.
import { lines, plain } from './words.js'

// Tables are laid out as grids, and some screen readers take such a table for none unless it has roles.
const roles = { table: 'table', thead: 'rowgroup', tbody: 'rowgroup', tr: 'row', td: 'cell' }
const svgTags = ['svg', 'path', 'g', 'text', 'title']

// h makes an element. Attributes that begin with "on" are handlers; width and left are in percent.
export function h(tag, attributes, ...children) {
  const e = svgTags.includes(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag)
  const role = tag === 'th' ? attributes.scope === 'row' ? 'rowheader' : 'columnheader' : roles[tag]
  if (role) e.setAttribute('role', role)
  for (const [name, value] of Object.entries(attributes || {})) {
    if (value === undefined || value === null || value === false) continue
    if (name.startsWith('on')) e[name] = value
    else if (name === 'width' || name === 'left') e.style[name] = value + '%'
    else e.setAttribute(name, value === true ? '' : value)
  }
  for (const child of children.flat(Infinity)) {
    if (child !== undefined && child !== null && child !== false && child !== '') e.append(child instanceof Node ? child : String(child))
  }
  return e
}

const handlers = ['onclick', 'onkeydown', 'onchange', 'onmousemove', 'onmouseleave', 'onmouseover']

// morph changes an element into another one in place, so that focus, selection and scrolling survive a refresh. It leaves the inside of elements with data-keep alone.
export function morph(was, is) {
  if (was.nodeName !== is.nodeName || was.dataset?.key !== is.dataset?.key) return was.replaceWith(is)
  if (was.nodeType === Node.TEXT_NODE) {
    if (was.data !== is.data) was.data = is.data
    return
  }
  for (const name of handlers) if (was[name] !== is[name]) was[name] = is[name]
  for (const { name } of [...was.attributes]) if (name !== 'style' && name !== 'open' && !('keep' in is.dataset && /^(width|height)$/.test(name)) && !is.hasAttribute(name)) was.removeAttribute(name)
  for (const { name, value } of is.attributes) if (name !== 'style' && was.getAttribute(name) !== value) was.setAttribute(name, value)
  for (const side of ['width', 'left']) if (was.style[side] !== is.style[side]) was.style[side] = is.style[side]
  if (!('keep' in is.dataset)) morphChildren(was, [...is.childNodes])
}

// morphChildren keeps a child with a data-key when others come or go before it: new trouble must not empty the output below it, nor move the focus to another job's button.
function morphChildren(parent, next) {
  const keys = new Set(next.map(child => child.dataset?.key)), old = new Map()
  for (const child of [...parent.children]) {
    if (child.dataset.key !== undefined) keys.has(child.dataset.key) ? old.set(child.dataset.key, child) : child.remove()
  }
  let at = parent.firstChild
  for (const child of next) {
    const key = child.dataset?.key
    if (old.has(key)) while (at.dataset?.key === undefined) at = without(at)
    const was = key === undefined ? at?.dataset?.key === undefined && at : old.get(key)
    old.delete(key)
    if (was && was === at) at = at.nextSibling
    else parent.insertBefore(was || child, at)
    if (was) morph(was, child)
  }
  while (at) at = without(at)
}

// without removes a node and returns the next one.
function without(node) {
  const next = node.nextSibling
  node.remove()
  return next
}

// whole shows what a user calls something, in as many lines as it takes.
export const whole = text => h('bdi', null, plain(text))

// oneLine shows a command in a table, and allLines shows it as it was written.
export const oneLine = command => h('code', { title: lines(command) }, plain(command))
export const allLines = command => h('code', { class: 'lines' }, lines(command))

const letters = new Intl.Segmenter()

// name is like whole in one line. A long name loses its middle, up to a last word such as "-seed-17": the ends tell names apart.
export function name(text) {
  const all = plain(text), tail = all.length < 10 ? '' : (all.match(/[-_/. ].{2,9}$/u) || all.match(/.{1,6}$/u))[0]
  if (!tail) return h('bdi', { class: 'near' }, all)
  const middle = letters.segment(all).containing(all.length - tail.length).index // not inside an emoji
  return h('bdi', { class: 'mid', title: all }, h('span', null, all.slice(0, middle)), h('span', null, all.slice(middle)))
}

export const button = (label, onclick, more) => h('button', { class: 'plain', type: 'button', onclick, ...more }, label)

// section has a heading with more beside it. Its id is also its class.
export const section = (id, title, beside, ...children) => h('section', { class: id, 'data-key': id, 'aria-labelledby': id }, h('div', { class: 'head' }, h('h2', { id }, title), beside), children)

// table has heads, each a title or [title, class], and rows. With unseen only screen readers get the heads.
export function table(label, heads, rows, { unseen, kind } = {}) {
  const head = one => Array.isArray(one) ? h('th', { scope: 'col', class: one[1] }, one[0]) : one instanceof Node ? one : h('th', { scope: 'col' }, one)
  return h('table', { 'aria-label': label, class: kind }, h('thead', { class: unseen && 'unseen' }, h('tr', null, heads.map(head))), h('tbody', null, rows))
}

export const note = (...text) => h('p', { class: 'soft' }, text)

// unknown stands where a node has not reported a figure, which is not the same as zero.
export const unknown = why => h('span', { class: 'soft', title: why }, 'unknown')

// link returns the URL of a view: its path in parts, and its settings.
export function link(parts, query) {
  const settings = new URLSearchParams(query).toString()
  return '#/' + parts.map(encodeURIComponent).join('/') + (settings && '?' + settings)
}
