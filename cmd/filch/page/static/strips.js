// The picture of a large cluster: a strip for each node, as high as its cores were at work, in groups by a label.
import { repaint } from './ask.js'
import { alive, byWhom, cluster, condition } from './cluster.js'
import { h, link, name, note, section } from './dom.js'
import { clock, count, grouped, inOrder, listed, partOf, plain, size, sum, when } from './words.js'

const mostStrips = 2000 // more take a browser longer to draw than the time between two looks
const past = 600 // seconds from the left of a strip to its right
const mostGroups = 100 // a label with more values, such as a serial number, groups nothing

let chosen = '', by = 'rack' // the ID of a node; a label

// strips shows nodes by the values of a label. Those without the label are a group of their own.
export function strips(members) {
  const labels = groupingLabels(), label = labels.includes(by) ? by : labels[0], shown = members.slice(0, mostStrips)
  const groups = grouped(shown, m => m.labels?.[label] ?? '').sort(([a], [b]) => !a - !b || inOrder(a, b)), m = cluster.byID.get(chosen)
  const point = e => { const id = e.target.closest('.strips a')?.dataset.key; if (id && id !== chosen) { chosen = id; repaint() } }
  return section('what-runs', 'What runs where', [h('span', { class: 'soft' }, `one strip per node, for the 10 min until ${cluster.stale ? clock(cluster.pulse.at) : 'now'}; the height shows the busy cores`),
    h('span', { class: 'legend push' }, labels.length > 1 && h('label', null, 'by ', h('select', { onchange: e => { by = e.target.value; repaint() } }, labels.map(k => h('option', { value: k, selected: k === label }, plain(k))))), h('a', { href: link(['nodes']) }, 'As a table'))],
  h('div', { class: 'chart', tabindex: '0', role: 'group', 'aria-label': 'Nodes. Use the arrow keys to select a node and Enter to open it; its details appear below the chart.', onkeydown: walk, onmouseover: point },
    groups.map(([value, all]) => group(value || (label ? `no ${label}` : 'all nodes'), all))),
  members.length > shown.length && note(`${count(members.length - shown.length)} more nodes are not shown: use the filter to find them.`),
  h('div', { class: m ? 'story on' : 'story', 'aria-live': 'polite' }, m ? story(m) : h('span', { class: 'soft' }, 'Point at a strip, or use the arrow keys, to see details of a node.')))
}

function groupingLabels() {
  const pairs = grouped(cluster.members.flatMap(m => Object.entries(m.labels || {})), ([key]) => key)
  return pairs.filter(([, all]) => { const values = new Set(all.map(([, value]) => value)).size; return values <= mostGroups && values < all.length }).map(([key]) => key).sort(inOrder)
}

function group(title, all) {
  const gone = all.filter(m => m.gone).length, up = all.filter(m => alive(m) && m.busy !== null)
  return h('div', { class: 'group', 'data-key': title },
    h('div', { class: 'what' }, h('b', null, name(title)), gone ? h('span', { class: 'bad' }, gone === all.length ? `all ${gone} gone` : `${gone} of ${all.length} gone`) : h('span', { class: 'soft' }, `${count(sum(up, m => m.busy))} of ${count(sum(up, m => m.cores))}`)),
    h('div', { class: 'strips' }, all.map(strip)))
}

function strip(m) {
  const flag = !alive(m) ? '' : m.filling ? 'disk' : m.slow ? 'slow' : m.conflict ? 'release' : m.cordoned ? 'cordoned' : m.not_lending ? 'not lending' : ''
  return h('a', { href: link(['node', m.id]), tabindex: '-1', 'data-key': m.id, 'aria-current': chosen === m.id && 'true', class: condition(m) && flag !== 'cordoned' && flag !== 'not lending' && 'bad', 'aria-label': `${plain(m.name)}: ${condition(m) || cores(m)}` },
    name(m.name), alive(m) ? load(m) : h('span', { class: 'gone' }, h('span', null, m.gone ? 'gone' : 'no answer')), flag && h('span', null, flag))
}

const cores = m => m.busy === null ? 'load unknown' : `${m.busy} of ${m.cores} cores`

// load draws the history that a node announces, and its present load at the right. The time before that stays hatched: nothing is known of it.
function load(m) {
  const step = m.gauges?.step_seconds || 20, shares = (m.gauges?.busy_percent || []).slice(0, -1).map(percent => percent / 100)
  if (m.busy !== null) shares.push(m.busy / m.cores)
  const from = Math.max(0, past - step * shares.length), top = shares.map((share, k) => `V${(10 - 10 * share).toFixed(1)}H${past - step * (shares.length - 1 - k)}`).join('')
  return h('svg', { class: from > 0 ? 'load part' : 'load', viewBox: `0 0 ${past} 10`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    h('path', { class: 'track', d: `M${from} 0H${past}V10H${from}z` }), h('path', { class: 'busy', d: `M${from} 10${top}V10z` }))
}

function story(m) {
  const head = h('a', { href: link(['node', m.id]) }, name(m.name))
  if (!alive(m)) return [head, h('span', { class: 'bad' }, condition(m), m.goneSince && ` since ${when(m.goneSince)}`)]
  return [head, h('span', null, cores(m)), h('span', null, m.memory ? `${partOf(m.memory.used, m.memory.all)} memory` : 'memory unknown'),
    h('span', { class: m.filling && 'bad' }, m.disk ? `${size(m.disk.free)} disk free` : 'disk unknown'), m.speed !== undefined && h('span', { class: m.slow && 'bad' }, `speed ${m.speed.toFixed(2)}×`),
    m.holders.length > 0 && h('span', { class: 'soft' }, plain('runs ' + listed([...new Set(m.holders.map(j => j.title + (byWhom(j) && ` (${byWhom(j)})`)))], 3)))]
}

// walk goes from the chosen strip to the nearest one in the direction of an arrow key.
function walk(event) {
  if (event.key === 'Enter' && chosen) location.hash = link(['node', chosen])
  const [right, down] = { ArrowRight: [1, 0], ArrowLeft: [-1, 0], ArrowDown: [0, 1], ArrowUp: [0, -1] }[event.key] || []
  if (right === undefined) return
  event.preventDefault()
  const all = [...document.querySelectorAll('.strips a')].map(a => ({ a, ...a.getBoundingClientRect().toJSON() })), from = all.find(o => o.a.dataset.key === chosen)
  const far = o => Math.abs(o.top - from.top) * (right ? 99 : 1) + Math.abs(o.left - from.left) * (right ? 1 : 99)
  const next = !from ? all[0] : all.filter(o => (o.left - from.left) * right > 1 || (o.top - from.top) * down > 1).sort((a, b) => far(a) - far(b))[0]
  if (!next) return
  chosen = next.a.dataset.key
  next.a.scrollIntoView({ block: 'nearest' })
  repaint()
}
