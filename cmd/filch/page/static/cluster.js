// What the page knows of the cluster: the node's answers in the form that the views use.
import { feed } from './ask.js'
import { grouped, inOrder, sum, userName } from './words.js'

export const mostWatched = 32 // nodes that one request may ask what they run
export const mostInDetail = 16 // nodes that are shown core by core; more get a strip each
const failuresEvery = 6000 // ms; the node keeps the answer for 5 s

export const cluster = {
  pulse: null, // the feed of the members
  stale: false, // that feed is overdue or has failed
  self: null, // the member that is asked; null: it has not answered yet
  members: [], // by name, without those that left, and with what described adds
  left: [], // the nodes that have shut down in the last hour
  byID: new Map(),
  work: { nodes: [], silent: [], unasked: 0 },
  jobs: [], // unfinished jobs and runs, the oldest first, and then those of homes that are lost, as they last were
  oversubscription: 1, // see the function of this name
  failures: { jobs: [], lost: [], silent: [], more: 0, unasked: 0 },
  feeds: {}, // of work and failures, for their age
  activity: new Map(), // by node ID: what it ran at a time; missed: it has not answered since
  silent: new Map(), // by node ID: why it does not report what it runs
}

export const runs = new Map() // IDs of runs by the names that nodes use among each other, which are all that a node knows of the runs of others

export const jobPath = id => '/v1/jobs/' + id.split('/').map(encodeURIComponent).join('/')
export const shortJob = id => id.slice(id.indexOf('/') + 1)
export const homeOf = id => id.slice(0, id.lastIndexOf('/'))
export const called = job => `${cluster.byID.get(homeOf(job.id))?.ref || job.home}/${shortJob(job.id)}`
export const nameOf = (id, reported) => cluster.byID.get(id)?.name || reported || id
export const hostOf = task => task.host && nameOf(task.host_id, task.host)
export const alive = m => m.state === 'alive'
export const isScheduled = j => j.state === 'paused' && Boolean(j.begins) // it only waits for the time of --at
export const unrepaired = j => j.failed - (j.recovered || 0) // failed tasks that have not succeeded in a retry
export const be = (n = 2) => cluster.stale ? n === 1 ? 'was' : 'were' : n === 1 ? 'is' : 'are' // old news is told as old
export const byWhom = j => j.runs === '(private)' && !j.user ? 'private' : [userName(j.user), j.tenant].filter(Boolean).join(' · ')

// titleOf is a job's name. Without one a job goes by its program and number, and a run, which is called "run" by default, by its command.
export const titleOf = j => j.run || runs.has(j.id) ? j.name !== 'run' && j.name || j.runs || 'run' : j.name || `${j.runs || ''} ${shortJob(j.id)}`.trim()

// look has the cluster asked for, and takes in what has been answered.
export function look() {
  cluster.pulse = feed('members', '/v1/nodes', { urgent: true })
  const work = feed('work', '/v1/work?all=true'), failures = feed('failures', '/v1/failures', { every: failuresEvery })
  Object.assign(cluster, { work: work.value || cluster.work, failures: failures.value || cluster.failures, feeds: { work, failures } })
  takeActivity()
  const listed = cluster.pulse.value?.nodes || [], known = new Set(listed.map(m => m.id))
  const forgotten = cluster.failures.lost.filter(l => !l.back && !known.has(l.node_id)).map(l => ({ id: l.node_id, name: l.node, state: 'failed', gone: l.at, cores: 0 }))
  cluster.members = [...listed.filter(m => m.state !== 'left'), ...forgotten].map(described)
  tellApart(cluster.members)
  cluster.members.sort((a, b) => inOrder(a.name, b.name))
  cluster.left = listed.filter(m => m.state === 'left').map(described)
  cluster.byID = new Map(cluster.members.map(m => [m.id, m]))
  cluster.self = cluster.members.find(m => m.self)
  cluster.oversubscription = oversubscription()
  cluster.jobs = [...reportedJobs().map(counted).sort((a, b) => new Date(a.from) - new Date(b.from)), ...lostJobs()]
}

// ---- nodes ----

// described adds a member's figures, and its names: name to show, givenName to compare with other answers, and ref for commands.
// A figure that the member does not announce, as those of earlier releases do not, is undefined.
function described(m) {
  const g = alive(m) && m.gauges || {}, a = current(m.id), devices = (g.devices || []).map(d => ({ ...d, job: uncut(d.job) }))
  const holders = [...(a?.running || []).map(r => a.jobs[r.job]).filter(Boolean).map(j => ({ ...j, title: titleOf(j) })), ...a ? [] : devices.filter(d => d.job).map(d => ({ title: d.job, tenant: d.for }))]
  return {
    ...m, name: m.name || m.id, givenName: m.name || m.id, ref: m.name || m.id, gone: m.state === 'failed', goneSince: m.gone, busy: busyCores(m, a), holders, devices, cpu: g.cpu_percent, speed: g.speed, slow: g.slow, filling: g.disk_filling,
    memory: g.memory_bytes ? { used: g.memory_bytes, all: g.memory_bytes + (g.memory_free_bytes || 0) } : undefined,
    disk: g.disk_size_bytes ? { free: g.disk_free_bytes, all: g.disk_size_bytes, fullIn: g.disk_full_seconds } : undefined,
  }
}

// tellApart adds the end of their IDs to members that have the same name. Commands need the ID of such a member.
function tellApart(members) {
  for (const [, twins] of grouped(members, m => m.givenName)) {
    if (twins.length > 1) for (const m of twins) Object.assign(m, { name: `${m.givenName} ${m.id.slice(-8)}`, ref: m.id })
  }
}

// uncut returns the name of the job that begins with an announced name, if there is one such: members announce 24 bytes of it.
function uncut(announced) {
  if (!(announced?.length > 20)) return announced
  const all = new Set(cluster.jobs.map(j => j.title).filter(title => title.startsWith(announced.replace(/…$/, ''))))
  return all.size === 1 ? [...all][0] : announced
}

// busyCores returns the number of a member's cores that run tasks, or null if that is unknown. It prefers the list of running tasks, from which
// the page's other figures come too, because gossip is seconds old. A node that is cordoned or not lending announces that no core is free.
function busyCores(m, activity) {
  if (!alive(m)) return null
  const isClosed = m.cordoned || m.not_lending
  if (activity && (isClosed || activity.more === 0)) return Math.min(m.cores, sum(activity.running, r => sum(r.cores || [], ([, rows]) => rows)))
  if (!isClosed) return m.free_cores === null ? null : m.cores - Math.min(m.cores, m.free_cores)
  return m.gauges?.busy_percent?.length ? Math.round(m.gauges.busy_percent.at(-1) * m.cores / 100) : null
}

// condition is what is to be said of a node beside its load; "" if nothing is.
export function condition(m) {
  if (!alive(m)) return m.gone ? 'gone' : 'does not answer'
  return [m.filling && 'disk is filling', m.slow && 'slow', m.conflict && 'other release', m.cordoned && 'cordoned', m.not_lending && 'not lending'].filter(Boolean).join(', ')
}

// ---- what nodes run ----

let watched = null, taken = 0 // the feed of what nodes run, if the last drawing had one; the time of the answer that is in cluster.activity

const current = id => cluster.activity.get(id)?.missed ? undefined : cluster.activity.get(id)

// watch has members asked what they run, and returns their tasks: each with its job as "of", and its node's activity as "at". With brief the nodes do not
// measure the memory of commands, which is most of what an answer costs them.
export function watch(members, brief = false) {
  const ids = members.filter(alive).slice(0, mostWatched).map(m => m.id).sort()
  if (ids.length) watched = feed('activity', '/v1/activity?' + ids.map(id => 'node=' + encodeURIComponent(id)).join('&') + (brief ? '&brief=true' : ''))
  return members.map(m => current(m.id)).flatMap(a => a ? a.running.map(r => ({ ...r, of: a.jobs[r.job], at: a })) : []).filter(r => r.of)
}

// takeActivity keeps the last answer of a node that has stopped answering: it shows what ran there until then.
function takeActivity() {
  const f = watched
  watched = null
  if (!f || f.error) for (const a of cluster.activity.values()) a.missed = true
  if (!f?.value || f.at === taken) return
  taken = f.at
  for (const [id, a] of cluster.activity) f.at - a.at > 120000 ? cluster.activity.delete(id) : a.missed = true
  for (const a of f.value.nodes) {
    cluster.activity.set(a.node_id, Object.assign(a, { at: f.at }))
    for (const j of a.jobs) {
      if (j.run) runs.set(j.id, j.run)
      j.run ||= runs.get(j.id)
    }
  }
  cluster.silent = new Map(f.value.silent.map(s => [s.node, s.why]))
}

// ---- jobs ----

const none = { tasks: 0, done: 0, failed: 0, cancelled: 0, running: 0 }

// ofHome returns a job in the form of the views.
export const ofHome = (j, home) => ({ ...none, ...j, home: nameOf(homeOf(j.id), home), key: j.id, from: j.submitted, title: titleOf(j) })

function ofWork(w) {
  for (const r of w.runs) if (r.job) runs.set(r.job, r.id)
  return [...w.jobs, ...w.runs.map(r => ({ ...r, id: r.job || r.id, run: r.id, state: 'running', submitted: r.started }))].map(j => ofHome(j, w.node))
}

const reportedJobs = () => cluster.work.nodes.filter(w => !cluster.byID.get(w.node_id)?.gone).flatMap(ofWork)

// oversubscription returns the factor by which the cores of all jobs exceed the cores of the cluster, because each home node counts a shared core
// in full. It is 1 if the jobs fit, or if a member's number of cores is unknown.
function oversubscription() {
  const members = cluster.members.filter(alive)
  if (members.length === 0 || members.some(m => !m.cores)) return 1
  const heldCores = sum(reportedJobs(), j => j.share?.cores || 0)
  return Math.max(1, heldCores / sum(members, m => m.cores))
}

const lastWork = new Map() // by node ID: its last answer, for as long as it is a member and may be the home of these jobs

// lostJobs are the unfinished jobs of homes that do not answer: as this page last saw them, else as the home last announced them.
function lostJobs() {
  const answered = new Set(cluster.work.nodes.map(w => w.node_id)), silent = new Set(cluster.work.silent.map(s => s.node)), all = new Map()
  for (const w of cluster.work.nodes) lastWork.set(w.node_id, w)
  for (const l of cluster.failures.lost) {
    if (!l.back && cluster.byID.get(l.node_id)?.gone) for (const j of l.jobs || []) if (j.state === 'running') all.set(j.id, { ...ofHome(j, l.node), from: null, lost: 'is gone' })
  }
  for (const [id, w] of lastWork) {
    const m = cluster.byID.get(id)
    if (answered.has(id) && !m?.gone) continue
    if (!m || alive(m) && !silent.has(m.givenName)) lastWork.delete(id)
    else for (const j of ofWork(w)) all.set(j.id, { ...j, lost: m.gone ? 'is gone' : 'does not answer' })
  }
  return [...all.values()].map(j => ({ ...j, running: 0, waiting: Math.max(0, j.tasks - j.done - j.failed - j.cancelled) }))
}

// counted adds how many tasks of a job run and wait. Its home estimates that; the nodes that run them know, if all busy ones have reported.
// It also reduces the job's cores in proportion if jobs share cores.
export function counted(j) {
  const open = j.tasks - j.done - j.failed - j.cancelled, all = [...cluster.activity.values()].filter(a => !a.missed)
  const exact = cluster.members.every(m => !alive(m) || m.busy === 0 || current(m.id)?.more === 0)
  const seen = sum(all, a => a.running.filter(r => a.jobs[r.job]?.id === j.id).length)
  j.running = Math.max(0, Math.min(open, exact ? seen : Math.max(seen, j.running || 0)))
  j.waiting = open - j.running
  if (j.share) j.share = { ...j.share, cores: j.share.cores / cluster.oversubscription }
  return j
}

// failedJobs are the jobs and runs with a failed task in the last day that no retry has repaired, the latest failure first.
export function failedJobs() {
  const open = new Map(cluster.jobs.map(j => [j.key, j]))
  const reported = cluster.failures.jobs.map(j => ({ ...ofHome(j, j.home), failed: Math.max(j.failed, open.get(j.id)?.failed || 0) }))
  const announced = cluster.failures.lost.filter(l => !l.back).flatMap(l => (l.jobs || []).map(j => ({ ...ofHome(j, l.node), from: null, lost: 'is gone' })))
  const seen = new Set(reported.map(j => j.key)), others = [...cluster.jobs, ...announced].filter(j => unrepaired(j) > 0 && !seen.has(j.key) && seen.add(j.key))
  return [...others.filter(j => !j.lost), ...reported, ...others.filter(j => j.lost)]
}
