// Trouble of the last day, in so few rows that they stand above the fold. The filter hides none of it: it may have been typed hours ago.
import { steerNode } from './act.js'
import { feed } from './ask.js'
import { alive, be, cluster, failedJobs, hostOf, isScheduled, jobPath, unrepaired } from './cluster.js'
import { h, link, name, table } from './dom.js'
import { ago, count, grouped, lastState, listed, many, plain, reasonOf, since, size, span, sum, when, withoutEscapes } from './words.js'

const mostRows = 14 // fit below the band and the headline in a window of 1280 by 720
const longWait = 600 // seconds after which a job that has not begun is worth a row
const mostNamed = 3 // in a row that stands for several

// A row has: of, the job or node; what is wrong; why; when; and "to", a URL, with "says", the text of its link, or else "act", a button.
// A kind of trouble has all, its entries; one, which makes the row of an entry; and several, which makes one row of the entries that have no room.

const names = all => listed(all.map(x => x.title || x.name), mostNamed)
const counting = (all, shown, what) => shown ? `${count(all.length)} more ${what}s` : many(all.length, what)
const toNode = m => ({ of: m.name, to: link(['node', m.id]), says: 'Node' })
const toJob = j => ({ of: j.title, to: link(['job', j.key]), says: 'Job' })
const nodesAre = (what, query) => (all, shown) => ({ of: counting(all, shown, 'node'), what, why: names(all), to: link(['nodes'], query), says: 'Which' })
const jobsAre = (what, find) => (all, shown) => ({ of: counting(all, shown, 'job'), what, why: names(all), to: link(['jobs'], { find }), says: 'Which' })
const earliest = all => all.some(m => m.goneSince) && 'since ' + when(Math.min(...all.filter(m => m.goneSince).map(m => new Date(m.goneSince))))

// byRack puts together what was lost together: a rack with more than three of the nodes is a group, and so are all others.
function byRack(nodes) {
  const racks = grouped(nodes, m => m.labels?.rack).filter(([rack, all]) => rack && all.length > mostNamed), rest = nodes.filter(m => !racks.some(([rack]) => rack === m.labels?.rack))
  const group = ([rack, all]) => ({ rack, all, entire: cluster.members.filter(m => m.labels?.rack === rack).length === all.length })
  return [...racks.map(group), ...rest.length ? [{ all: rest }] : []]
}

function goneRow(all) {
  const homed = m => Math.max(m.gauges?.open_jobs || 0, cluster.jobs.filter(j => j.lost && j.key.startsWith(m.id + '/')).length), homes = sum(all, homed)
  const jobs = homes > 0 ? `; home node of ${many(homes, 'unfinished job')}` : all.some(m => m.working) ? '; home node of unfinished jobs' : ''
  if (all.length === 1) return { ...toNode(all[0]), what: 'gone', why: 'it disappeared without shutting down' + jobs, when: earliest(all) }
  const groups = byRack(all), entire = groups.filter(g => g.entire), part = groups.filter(g => g.rack && !g.entire).slice(0, 2), rest = all.length - sum([...entire, ...part], g => g.all.length)
  const where = [entire.length > 0 && 'all of ' + listed(entire.map(g => g.rack), 4), ...part.map(g => `${g.all.length} of ${g.rack}`), rest > 0 && (rest < all.length ? `${count(rest)} elsewhere` : names(all))]
  return { ...nodesAre('gone', { find: 'gone' })(all), why: where.filter(Boolean).join(', ') + jobs, when: earliest(all) }
}

// lastWords is the last line that a job's first failed task printed, to standard error if it printed there. It is asked for once.
function lastWords(j, task) {
  if (!j.outputs || j.run) return ''
  const output = feed(`words ${j.id}`, `${jobPath(j.id)}/output?task=${task.index}`, { every: Infinity }).value
  if (!output) return ''
  const text = new TextDecoder().decode(Uint8Array.from(atob(output.stderr || output.stdout || '').slice(-2000), c => c.charCodeAt(0)))
  return lastState(withoutEscapes(text).trim().split('\n').at(-1)).trim().replace(/\s+/g, ' ')
}

// cut returns the beginning of a line that is too long for a row.
function cut(line) {
  const letters = [...line]
  return letters.length > 80 ? letters.slice(0, 80).join('') + '…' : line
}

// toFailure is the link to the output of a job's first failed task, or to what is left of the job if there is none.
export function toFailure(j) {
  if (j.lost || j.run || j.outputs === false) return { ...toJob(j), says: j.run ? 'Run' : 'Job' }
  return { of: j.title, to: link(['job', j.key, ...(j.first_failed || []).slice(0, 1).map(t => t.index)], { failed: 1 }), says: 'Output' }
}

function failedRow(j) {
  const first = j.first_failed?.[0]
  const how = first ? [j.failed > 1 && 'first', first.host && `on ${hostOf(first)},`, `exit ${first.exit}`].filter(Boolean).join(' ') : `of ${many(j.tasks, 'task')}`
  const last = first && lastWords(j, first), isRepeated = first?.reason?.includes(last)
  const words = first && [reasonOf(first), last && !isRepeated && `“${cut(last)}”`].filter(Boolean).join('; ')
  return { ...toFailure(j), what: `${count(unrepaired(j))} failed`, why: how + (words ? `: ${words}` : '') + (j.lost ? `; its home node ${j.home} ${j.lost}` : ''), when: j.last_failure && ago(j.last_failure) }
}

const diskRow = m => ({ ...toNode(m), what: 'disk is filling', why: m.disk && `${size(m.disk.free)} of ${size(m.disk.all)} free` + (m.disk.fullIn > 0 ? `, full in about ${span(m.disk.fullIn)} at this rate` : '') })
const slowRow = m => ({ ...toNode(m), what: 'slow', why: m.speed > 0 && `takes ${(1 / m.speed).toFixed(1)} times as long as other nodes for tasks of the same jobs` })
const lostRow = j => ({ ...toJob(j), what: `home ${j.lost}`, why: `at the last report from ${j.home}, ${j.tasks > 0 ? `${count(j.waiting)} of ${many(j.tasks, 'task')}` : 'the job'} had not finished` })
const stuckRow = j => ({ ...toJob(j), what: j.state === 'running' ? 'cannot start' : j.state, why: j.paused || j.waits, when: j.state === 'running' && 'since ' + when(j.from) })
const leftRow = m => ({ ...toNode(m), what: 'has left', calm: true, why: 'it was shut down', when: m.goneSince && ago(m.goneSince) })

function backRow(m) {
  const why = m.crashed ? 'it stopped without shutting down, and has started again' : `for ${span((new Date(m.back) - new Date(m.at)) / 1000)}, and is back`
  return { ...toNode(m), what: m.crashed ? 'crashed' : 'was gone', calm: true, why: why + (m.times > 1 ? `; ${m.times} times in the last day` : ''), when: ago(m.at) }
}

// returned are the nodes that were lost in the last day and are back.
function returned() {
  const all = grouped(cluster.failures.lost.filter(l => l.back && !cluster.byID.get(l.node_id)?.gone), l => l.node_id)
  return all.map(([id, times]) => ({ ...times[0], id, name: times[0].node, times: times.length }))
}

// troubles returns each kind of trouble that there is, the worst first. headline is its part of a sentence.
export function troubles() {
  const { members, jobs } = cluster, gone = members.filter(m => m.gone), old = cluster.stale
  const stuck = j => !j.lost && !isScheduled(j) && (j.state !== 'running' || j.waits && !j.running && j.waiting === j.tasks && since(j.from) > longWait)
  return [
    { all: gone.length ? [gone] : [], one: goneRow, headline: () => `${count(gone.length)} of ${many(members.length, 'node')} ${be(gone.length)} gone` },
    { all: members.filter(m => m.state === 'suspect'), one: m => ({ ...toNode(m), what: 'does not answer', why: 'other nodes are trying to reach it' }), several: nodesAre('do not answer', { find: 'suspect' }),
      headline: !gone.length && (n => `${count(n)} of ${many(members.length, 'node')} ${old ? 'did' : n === 1 ? 'does' : 'do'} not answer`) },
    { all: failedJobs(), one: failedRow, several: (all, shown) => jobsAre(`${count(sum(all, unrepaired))} failed`, 'failed')(all, shown), headline: n => `${many(n + cluster.failures.more, 'job')} had failures` },
    { all: jobs.filter(j => j.lost), one: lostRow, several: jobsAre('home is gone', 'gone') },
    { all: members.filter(m => m.filling), one: diskRow, several: nodesAre('disk is filling', { find: 'filling' }), headline: n => `${many(n, 'disk')} ${be(n)} filling` },
    { all: jobs.filter(stuck), one: stuckRow, several: jobsAre('cannot continue', 'waits') },
    { all: members.filter(m => m.slow), one: slowRow, several: nodesAre('slow', { find: 'slow' }), headline: n => `${many(n, 'node')} ${be(n)} slow` },
    { all: cluster.work.silent.map(s => ({ ...s, name: s.node })).filter(s => members.some(m => m.givenName === s.name && alive(m))), one: s => ({ of: s.name, what: 'jobs unknown', why: s.why }), several: nodesAre('jobs unknown') },
    { all: members.filter(m => alive(m) && m.conflict), one: m => ({ ...toNode(m), what: 'other release', why: m.conflict }), several: nodesAre('other release', { find: 'release' }) },
    { all: returned(), one: backRow, several: (all, shown) => ({ ...nodesAre('were gone')(all, shown), calm: true, when: ago(all[0].at) }) },
    { all: members.filter(m => alive(m) && m.cordoned), one: m => ({ of: m.name, what: 'cordoned', calm: true, why: 'it starts no new tasks', act: steerNode(m) }), several: (all, shown) => ({ ...nodesAre('cordoned', { find: 'cordoned' })(all, shown), calm: true }) },
  ].filter(kind => kind.all.length > 0)
}

// troubleRows gives each kind a row, and the rows that are left to the kinds in turn. A kind's last row stands for all that have no room.
export function troubleRows(kinds) {
  const rooms = kinds.map(() => 1)
  for (let round = 1; round < mostRows; round++) {
    kinds.forEach((kind, k) => { if (kind.all.length > round && sum(rooms, n => n) < mostRows) rooms[k]++ })
  }
  return kinds.flatMap(({ all, one, several }, k) => all.length <= rooms[k] ? all.map(one) : [...all.slice(0, rooms[k] - 1).map(one), several(all.slice(rooms[k] - 1), rooms[k] - 1)])
}

// lossRows are the nodes that are gone, by rack, and those that were. With a filter they have all names.
export function lossRows(shown) {
  const filtered = shown.length < cluster.members.length, which = (all, find) => filtered ? { why: listed(all.map(m => m.name)), whole: true } : { why: names(all), to: link(['nodes'], { find }), says: 'Which' }
  const row = ({ rack, all, entire }) => all.length === 1 ? goneRow(all) : { of: rack ? `${entire ? 'all ' : ''}${all.length} of ${rack}` : many(all.length, 'node'), what: 'gone', when: earliest(all), ...which(all, 'gone') }
  const gone = shown.filter(m => m.gone), back = returned().filter(b => shown.some(m => m.id === b.id))
  return [...gone.length <= mostNamed ? gone.map(m => goneRow([m])) : byRack(gone).map(row), ...back.length <= mostNamed ? back.map(backRow) : [{ of: many(back.length, 'node'), what: 'were gone', calm: true, when: ago(back[0].at), why: listed(back.map(m => m.name), 40), whole: true }]]
}

// leftRows are the rows for nodes that have shut down.
export const leftRows = all => all.length <= mostNamed ? all.map(leftRow) : [{ of: many(all.length, 'node'), what: 'have left', calm: true, why: listed(all.map(m => m.name), 40), whole: true }]

// nodeRows are the troubles of one node.
export const nodeRows = m => [m.gone && goneRow([m]), m.filling && diskRow(m), m.slow && slowRow(m), m.conflict && { of: m.name, what: 'other release', why: m.conflict }, ...returned().filter(b => b.id === m.id).map(backRow)].filter(Boolean).map(row => ({ ...row, to: null }))

export function troubleTable(label, rows) {
  return rows.length > 0 && h('section', { class: 'trouble', 'data-key': 'trouble', 'aria-label': label }, table(label, ['Job or node', 'Trouble', 'Why', 'When', 'More'], rows.map(t => h('tr', null,
    h('th', { scope: 'row' }, name(t.of)), h('td', { class: t.calm ? 'near' : 'near bad' }, t.what),
    h('td', { class: t.whole ? 'why' : 'why cut', title: plain(t.why || '') }, plain(t.why || ''), t.when && [' ', h('span', { class: 'soft when' }, `(${t.when})`)]), h('td', { class: 'num soft when' }, t.when),
    h('td', { class: 'num' }, t.to ? h('a', { href: t.to, 'aria-label': plain(`${t.says}: ${t.of}, ${t.what}`) }, t.says) : t.act))), { unseen: true }))
}
