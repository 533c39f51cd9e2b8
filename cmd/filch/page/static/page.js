// The page of "filch web": which view is shown, and the keys.
import { dismiss, tell } from './act.js'
import { showAge } from './age.js'
import { askDue, drawing, onChange, repaint } from './ask.js'
import { paintAll } from './chart.js'
import { cluster, look } from './cluster.js'
import { h, morph, name } from './dom.js'
import { find } from './filter.js'
import { jobView } from './job.js'
import { jobsView } from './jobs.js'
import { nodeView } from './node.js'
import { nodesView } from './nodes.js'
import { nowView } from './now.js'
import { leave } from './output.js'
import { takeToken } from './token.js'
import { many } from './words.js'

const tick = 250 // ms between two checks for what is due, and for the age
const view = document.getElementById('view'), root = document.documentElement

// ---- light and dark ----
const theme = document.getElementById('theme'), night = matchMedia('(prefers-color-scheme: dark)')
const wanted = () => localStorage.getItem('filch-theme') || (night.matches ? 'dark' : 'light')
function dress() {
  root.dataset.theme = wanted()
  theme.textContent = wanted() === 'dark' ? 'Light' : 'Dark'
  paintAll()
}
theme.onclick = () => { localStorage.setItem('filch-theme', wanted() === 'dark' ? 'light' : 'dark'); dress() }
night.onchange = dress

// ---- which view ----
function where() {
  const [path, query] = location.hash.slice(1).split('?')
  const [, page = '', ...rest] = path.split('/').map(part => { try { return decodeURIComponent(part) } catch { return part } })
  return { page, rest, query: new URLSearchParams(query) }
}

function content() {
  const { page, rest, query } = where()
  switch (page) {
    case 'jobs': return jobsView()
    case 'nodes': return nodesView()
    case 'node': return nodeView(rest[0] || '')
    case 'job': return jobView(rest[0] || '', /^\d+$/.test(rest[1]) ? Number(rest[1]) : undefined, query.has('failed'))
  }
  return nowView()
}

// draw shows what is known now.
function draw() {
  const { page } = where(), current = { job: '#/jobs', jobs: '#/jobs', node: '#/nodes', nodes: '#/nodes' }[page] || '#/'
  for (const a of document.querySelectorAll('nav a')) a.getAttribute('href') === current ? a.setAttribute('aria-current', 'page') : a.removeAttribute('aria-current')
  look()
  showAge()
  if (!cluster.self) return
  morph(view, h('main', { id: 'view', tabindex: '-1' }, content()))
  if (!document.getElementById('out')) leave()
  morph(document.getElementById('foot'), h('footer', { id: 'foot' }, source()))
  document.getElementById('seen-from').replaceChildren(name(cluster.self.name))
  document.title = `${cluster.stale ? '(old) ' : ''}${view.querySelector('h1')?.textContent || ''} filch`
  paintAll()
}

let drawn = 0 // a timer: answers that come together are drawn once
onChange(() => { drawn ||= setTimeout(() => { drawn = 0; drawing(draw) }, 25) })

function source() {
  const { nodes, silent, unasked } = cluster.work, others = nodes.length - 1 + silent.length
  return ['Seen from ', name(cluster.self.name), others > 0 ? `, which asked ${many(others, 'other node')} with jobs` : '', silent.length ? `; ${silent.length} did not answer` : others > 0 ? ': all answered' : '',
    unasked ? `; ${unasked} more were not asked` : '', `. ${many(cluster.members.length, 'node')}, no master.`]
}

let last = '', linked = null // the view before; the filter that a link has set, which ends with that view

const findsJobs = find.placeholder
let searched = '', outside = '' // the job whose tasks the filter searches, if any; the filter of the other views meanwhile

// searchIn gives the tasks of each job a filter of their own: the words that have found a job would hide its tasks.
function searchIn(job) {
  if (job === searched) return
  if (!searched) outside = find.value
  find.value = job ? '' : outside
  find.placeholder = job ? 'input, node, state …  /' : findsJobs
  searched = job
}

function arrive() {
  takeToken()
  const { page, rest, query } = where(), at = [page, ...rest].join('/')
  if (at !== last) {
    scrollTo(0, 0)
    dismiss() // a question about one job must not appear to be about another
  }
  if (at !== last && find.value === linked) find.value = ''
  searchIn(page === 'job' && rest[0] || '')
  if (query.has('find')) find.value = linked = query.get('find')
  last = at
  repaint()
}
onhashchange = arrive
onresize = () => { paintAll(); repaint() }
find.oninput = repaint

// ---- keys ----
const keys = [['/', 'filter'], ['1 2 3', 'Now, Jobs, Nodes'], ['← → ↑ ↓', 'select a task or node in the chart'], ['Tab, Enter', 'move between links and buttons, and activate them'], ['Esc', 'close, or clear the filter'], ['?', 'show these shortcuts']]
const showKeys = () => tell('Keys', keys.map(([k, says]) => h('p', null, h('kbd', null, k), ' ', says)))
document.getElementById('keys').onclick = showKeys
document.onkeydown = e => {
  if (e.ctrlKey || e.metaKey || e.altKey || document.querySelector('dialog[open]')) return
  if (e.key === 'Escape' && find.value) {
    find.value = ''
    return repaint()
  }
  if (/^(input|select|textarea)$/i.test(e.target.nodeName)) return
  const to = { 1: '#/', 2: '#/jobs', 3: '#/nodes' }[e.key]
  if (e.key === '/') find.focus()
  else if (e.key === '?') showKeys()
  else if (to) location.hash = to
  else return
  e.preventDefault()
}

dress()
arrive()
setInterval(() => { askDue(); showAge() }, tick)
