// Which core runs what: the pictures of a few nodes, and the story of the task that is chosen.
import { ask, repaint } from './ask.js'
import { titleOf, byWhom, cluster, condition, watch } from './cluster.js'
import { bars, barAt, cap, colours, draw, height, paint, past, prepared, sameBar } from './cores.js'
import { button, h, link, name, section } from './dom.js'
import { runningTable } from './running.js'
import { clock, many, plain, ranFor, span, when } from './words.js'

const levels = [['own', 'on its home node'], ['rack', 'same machine or rack'], ['zone', 'same zone'], ['remote', 'another zone'], ['failed', 'failed']]

let chosen = null, hovered = null, told = null // told: what the home says of the chosen task
let asTable = false

// chart shows nodes core by core; with tabled also as a table, if the viewer prefers that.
export function chart(members, tabled = true) {
  const running = watch(members, tabled && !asTable)
  return section('what-runs', 'What runs where', [h('span', { class: 'soft' }, 'one row per core, more if shared'),
    h('div', { class: 'legend push' }, levels.map(([level, says]) => h('span', { class: 'near' }, h('canvas', { 'data-keep': '', 'data-level': level, 'aria-hidden': 'true' }), says)),
      tabled && button('As a table', () => { asTable = !asTable; repaint() }, { 'aria-pressed': String(asTable) }))],
  tabled && asTable ? runningTable('What runs now', running) : [picture(members), story()])
}

function picture(shown) {
  const choose = bar => { if (bar) { chosen = bar; told = null; repaint(); explain() } }
  const hover = bar => { if (!sameBar(bar, hovered)) { hovered = bar; repaint() } }
  const says = m => condition(m) || (cluster.silent.has(m.id) ? 'does not report' : '')
  return h('div', { class: shown.some(says) ? 'chart' : 'chart calm', tabindex: '0', role: 'group', 'aria-label': 'Tasks by core. Use the arrow keys to select a task; its details appear below the chart.', onkeydown: e => walk(e, shown, choose) },
    h('div', { class: 'axis', 'aria-hidden': 'true' }, h('div'), h('div', null, [['2 min ago', 0], ['1 min', 50], ['30 s', 75], [cluster.stale ? clock(cluster.pulse.at) : 'now', 100]].map(([says, left]) => h('span', { left }, says))), h('div')),
    shown.map(m => h('div', { class: 'node', 'data-key': m.id },
      h('div', { class: 'what' }, h('a', { href: link(['node', m.id]) }, name(m.name)), h('span', { class: 'soft' }, m.busy === null ? many(m.cores, 'core') : `${m.busy} of ${many(m.cores, 'core')}`)),
      h('canvas', { class: 'strip', 'data-keep': '', 'data-node': m.id, 'data-cores': m.cores, 'aria-hidden': 'true', onclick: e => choose(barAt(e)), onmousemove: e => hover(barAt(e)), onmouseleave: () => hover(null) }),
      h('div', { class: ['cordoned', 'not lending'].includes(says(m)) || !condition(m) && !cluster.activity.has(m.id) ? 'say soft' : 'say bad', title: cluster.silent.has(m.id) && plain(cluster.silent.get(m.id)) }, says(m), m.gone && m.goneSince && ` since ${when(m.goneSince)}`))))
}

// paintAll draws what the browser has laid out.
export function paintAll() {
  const colour = colours()
  for (const canvas of document.querySelectorAll('canvas.strip')) draw(canvas, +canvas.dataset.cores, chosen, colour)
  for (const canvas of document.querySelectorAll('canvas[data-level]')) {
    const c = prepared(canvas, 22, 10), failed = canvas.dataset.level === 'failed'
    paint(c, failed ? 'own' : canvas.dataset.level, 0, 0, 22, 10, colour)
    if (failed) cap(c, 19, 0, 10, 0, colour)
  }
}

// walk goes from the chosen bar to the nearest one in the direction of an arrow key.
function walk(event, shown, choose) {
  const all = []
  let top = 0
  for (const m of shown) {
    for (const b of bars(m.id)) all.push({ b, y: top + b.row, x: -(Math.min(b.start, past) + b.end) / 2 })
    top += Math.max(m.cores, height(m.id, m.cores) / 14) + 1
  }
  const at = all.find(o => sameBar(o.b, chosen))
  const ahead = { ArrowRight: o => o.y === at.y && o.x > at.x, ArrowLeft: o => o.y === at.y && o.x < at.x, ArrowDown: o => o.y > at.y, ArrowUp: o => o.y < at.y }[event.key]
  if (!ahead || !all.length) return
  event.preventDefault()
  if (!at) return choose((all.findLast(o => o.b.state === 'running') || all[0]).b)
  const far = o => Math.abs(o.y - at.y) * 1e4 + Math.abs(o.x - at.x)
  const next = all.filter(o => o !== at && ahead(o)).sort((a, b) => far(a) - far(b))[0]
  if (next) choose(next.b)
}

const levelSays = { host: 'on the same machine', rack: 'in the same rack', zone: 'in the same zone', remote: 'in another zone' }

// explained returns the name by which a node tells the story of a task; those of runs count from 1.
const explained = b => b.job.run ? `${b.job.run}/${b.task + 1}` : `${b.job.id}/${b.task}`

async function explain() {
  const b = chosen
  if (!b.job || b.tasks > 1) return
  try {
    const is = await ask('/v1/explain?task=' + encodeURIComponent(explained(b)))
    if (b === chosen) told = { runs: is.runs, story: is.story || [] }
  } catch (e) {
    if (b === chosen) told = { story: [e.message] }
  }
  repaint()
}

function story() {
  const b = hovered || chosen && (bars(chosen.node).find(b => sameBar(b, chosen)) || chosen), own = b === hovered ? null : told
  if (!b) return h('div', { class: 'story' }, h('span', { class: 'soft' }, 'Click a bar, or use the arrow keys, to see details of a task.'))
  const says = { running: ranFor(b.took, b.frozen), done: 'took ' + span(b.took), failed: `failed after ${span(b.took)} (exit ${b.exit})`, cancelled: 'cancelled after ' + span(b.took) }
  const one = b.tasks === 1, runs = plain(own?.runs || b.runs || b.job?.runs)
  return h('div', { class: 'story', 'aria-live': 'polite' },
    h('span', null, b.job ? h('a', { href: link(['job', b.job.id, ...one && !b.job.run ? [b.task] : []]) }, name(titleOf(b.job))) : 'several jobs', one ? ` ${b.task + (b.job?.run ? 1 : 0)}` : `, ${many(b.tasks, 'task')}`),
    h('code', { class: 'cut', title: runs }, runs),
    h('span', null, name(cluster.byID.get(b.node)?.name), b.rows > 1 ? `, cores ${b.row + 1} to ${b.row + b.rows}` : `, core ${b.row + 1}`),
    h('span', { class: b.state === 'failed' && 'bad' }, says[b.state]),
    b.job && h('span', { class: 'soft' }, byWhom(b.job) && [name(byWhom(b.job)), ', '], 'submitted on ', name(b.job.home), levelSays[b.job.level] && `, ${levelSays[b.job.level]}`),
    own?.story.length > 0 && h('details', null, h('summary', null, 'Full history'), own.story.map(line => h('div', null, plain(line)))))
}
