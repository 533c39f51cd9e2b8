// The picture of one node's cores: a row for each core, a bar for each task, the last two minutes from left to right.
import { cluster } from './cluster.js'

const room = 14, most = 170 // px of a row, and of all rows of a node
export const past = 120 // seconds from the left to the right

// distance is how far a task is from its home, in the four steps that the picture tells apart. A bar of several jobs counts as near.
const distance = { self: 'own', host: 'rack', rack: 'rack', zone: 'zone', undefined: 'own' }

// bars returns what a node ran and runs, with the rows that each has and its time in seconds before the answer.
export function bars(id) {
  const a = cluster.activity.get(id)
  if (!a) return []
  if (a.bars) return a.bars
  const all = [], p = a.past
  const add = (job, bar) => {
    const j = a.jobs[job]
    all.push({ node: id, job: j, level: distance[j?.level] || 'remote', ...bar })
  }
  for (let i = 0; i < (p.ago_seconds || []).length; i++) {
    add(p.job[i], {
      row: p.core[i], rows: p.cores[i], start: p.ago_seconds[i], end: p.ago_seconds[i] - p.took_seconds[i], took: p.took_seconds[i], busy: p.busy_percent[i],
      task: p.task[i], tasks: p.tasks[i], state: { d: 'done', f: 'failed', c: 'cancelled' }[p.states[i]], exit: p.exit[i],
    })
  }
  for (const r of a.running) {
    for (const [row, rows] of r.cores || []) add(r.job, { row, rows, start: r.ran_seconds, end: 0, took: r.ran_seconds, busy: 100, task: r.task, tasks: r.tasks, state: 'running', runs: r.runs, frozen: r.frozen_for })
  }
  return a.bars = all.filter(b => b.end <= past)
}

export const sameBar = (a, b) => a && b && a.node === b.node && a.row === b.row && a.task === b.task && a.job?.id === b.job?.id && Math.abs(a.took - b.took) < (a.state === 'running' ? 1e9 : .02)

// rowsOf is more than the node's cores while the picture has a time with more tasks than cores, also if those tasks have ended.
const rowsOf = (id, cores) => Math.max(cores, ...bars(id).map(b => b.row + b.rows), 1)

export function height(id, cores) {
  const rows = rowsOf(id, cores)
  return Math.ceil(rows * Math.min(room, most / rows))
}

// paint draws the marks of a distance, so that it can be told without colour: none, a line, a dashed line, and slashes.
export function paint(c, level, x, y, w, h, colours) {
  c.fillStyle = colours[level]
  c.fillRect(x, y, w, h)
  if (level === 'own' || h < 6 || w < 5) return
  c.save()
  c.beginPath()
  c.rect(x, y, w, h)
  c.clip()
  c.strokeStyle = colours.mark
  c.lineWidth = 1.2
  c.setLineDash(level === 'zone' ? [4, 4] : [])
  c.beginPath()
  if (level === 'remote') for (let at = x - (x % 9) - h; at < x + w; at += 9) { c.moveTo(at, y + h); c.lineTo(at + h, y) }
  else { c.moveTo(x, y + h / 2); c.lineTo(x + w, y + h / 2) }
  c.stroke()
  c.restore()
}

// cap ends the bar of a task that failed. It is cut off from the bar, so that it can be told without colour.
export function cap(c, x, y, h, gap, colours) {
  c.fillStyle = colours.paper
  c.fillRect(x - 2, y, 2, h)
  c.fillStyle = colours.bad
  c.fillRect(x, y - (gap ? 1 : 0), 3, h + (gap ? 2 : 0))
}

export function colours() {
  const style = getComputedStyle(document.documentElement)
  return Object.fromEntries(['own', 'rack', 'zone', 'remote', 'bad', 'track', 'soft', 'ink', 'mark', 'paper'].map(k => [k, style.getPropertyValue('--' + k).trim()]))
}

// prepared sizes a canvas for the screen and returns its context, with a pixel of CSS as the unit.
export function prepared(canvas, w, h) {
  const scale = devicePixelRatio || 1
  if (canvas.width !== Math.round(w * scale) || canvas.height !== Math.round(h * scale)) {
    canvas.width = Math.round(w * scale)
    canvas.height = Math.round(h * scale)
  }
  const c = canvas.getContext('2d')
  c.setTransform(scale, 0, 0, scale, 0, 0)
  c.clearRect(0, 0, w, h)
  return c
}

// unseenFor is for how many seconds a node has not reported what it runs, while the page was up to date; 0: it has.
function unseenFor(id) {
  const a = cluster.activity.get(id)
  return !a ? past : a.missed ? Math.max(.5, (cluster.pulse.at - a.at) / 1000) : 0
}

// hatch marks a time of which nothing is known: that is no idle core.
function hatch(c, from, to, h, colour) {
  c.save()
  c.beginPath()
  c.rect(from, 0, to - from, h)
  c.clip()
  Object.assign(c, { strokeStyle: colour.soft, globalAlpha: .35, lineWidth: 1 })
  c.beginPath()
  for (let at = from - h; at < to; at += 7) { c.moveTo(at, h); c.lineTo(at + h, 0) }
  c.stroke()
  c.restore()
}

export function draw(canvas, cores, chosen, colour) {
  const id = canvas.dataset.node, rows = rowsOf(id, cores), w = canvas.clientWidth, h = height(id, cores), row = h / rows, gap = row > 9 ? 3 : row > 2 ? 1 : 0
  if (canvas.style.height !== h + 'px') canvas.style.height = h + 'px'
  const c = prepared(canvas, w, h), blind = unseenFor(id), x = ago => w * Math.max(0, 1 - (ago + blind) / past)
  c.fillStyle = colour.track
  for (let k = 0; k < cores; k++) c.fillRect(0, k * row, x(0), row - gap) // a further row is no idle core
  canvas.bars = []
  for (const b of bars(id)) {
    if (b.end + blind > past) continue
    const from = x(b.start), box = [from, b.row * row, Math.max(x(b.end) - from - (b.state === 'running' ? 0 : .8), 1), b.rows * row - gap]
    c.globalAlpha = Math.max(.35, b.busy / 100)
    paint(c, b.level, ...box, colour)
    c.globalAlpha = 1
    if (b.state === 'failed') cap(c, Math.max(0, box[0] + box[2] - 3), box[1], box[3], gap, colour)
    canvas.bars.push([b, box])
  }
  if (blind) hatch(c, x(0), w, h - gap, colour)
  const [, ring] = canvas.bars.find(([b]) => sameBar(b, chosen)) || []
  if (ring) {
    c.strokeStyle = colour.ink
    c.lineWidth = 2
    c.strokeRect(Math.max(1, ring[0]), Math.max(1, ring[1]), Math.max(3, Math.min(ring[2], w - ring[0] - 1)), Math.min(ring[3], h - ring[1] - 1))
  }
}

// barAt returns the bar below the pointer.
export function barAt(event) {
  const at = event.target.getBoundingClientRect(), x = event.clientX - at.left, y = event.clientY - at.top
  return (event.target.bars || []).findLast(([, [left, top, w, h]]) => x >= left - 1 && x <= left + w + 1 && y >= top && y <= top + h + 3)?.[0]
}
