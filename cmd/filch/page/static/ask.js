// Requests to the node. Each has a time limit, and a question is repeated only while a view shows its answer.
import { noteStatus, token } from './token.js'

export const pause = 2000 // ms between two looks; a hidden page does not look
const patience = 8000 // ms for an answer: the node waits 5 s for other nodes
// Browsers open six connections to a server. Questions that may wait for other nodes leave room for the pulse, an output and an action.
const mostAtOnce = 3

export const steers = document.querySelector('meta[name=steers]').content === 'yes'

// ask returns the node's answer, or throws an Error for the user: with late if no answer came within so many ms, with ended if "filch web" cannot be reached,
// and else with the status of the refusal.
export const ask = async (path, options) => (await request(path, options)).value

// request also returns the age of the answer in ms: "filch web" shares answers among viewers.
// With asBlob the answer is a file. The URL is relative, because a proxy may serve the page below a prefix.
async function request(path, { method = 'GET', signal, within = patience, asBlob } = {}) {
  const sent = await token(), limit = AbortSignal.timeout(within), headers = { Authorization: 'Bearer ' + sent }
  let answer, said
  try {
    answer = await fetch('.' + path, { method, headers, signal: signal ? AbortSignal.any([signal, limit]) : limit })
    said = await (asBlob && answer.ok ? answer.blob() : answer.text())
  } catch {
    if (!limit.aborted && !signal?.aborted) noteStatus(sent, 0)
    throw Object.assign(new Error(limit.aborted ? `no answer within ${within / 1000} s` : '"filch web" does not answer: check that it is still running'), { late: limit.aborted, ended: !limit.aborted })
  }
  noteStatus(sent, answer.status)
  if (answer.ok) return { value: asBlob ? said : JSON.parse(said), age: Number(answer.headers.get('Filch-Age')) }
  throw Object.assign(new Error(refusal(answer, said)), { status: answer.status })
}

function refusal(answer, text) {
  if (answer.status === 401) return 'This tab has no access token, and no other open tab has one: open the full URL that "filch web" printed.'
  try {
    const said = JSON.parse(text)
    if (answer.status === 404 && said.error.startsWith('there is no /v1/')) return 'the node runs an earlier release of filch'
    return said.hint ? `${said.error}: ${said.hint}` : said.error
  } catch {
    return `${answer.status} ${answer.statusText}`
  }
}

const feeds = new Map() // by slot
let changed = () => {}

// repaint has the page drawn again, soon.
export const repaint = () => changed()
export const onChange = draw => { changed = draw }

// feed returns the latest answer to a question, and has it asked every so many ms for as long as each drawing of the page calls feed with that slot. Another path
// or mark is asked for at once; the slot keeps its answer meanwhile. An urgent question waits for no other node, and so for no other question.
//
// The result has value and at, the answer and its time; error, if the last request failed; and waits, since when a request is under way.
export function feed(slot, path, { every = pause, within, mark, urgent } = {}) {
  const f = feeds.get(slot) || feeds.set(slot, { at: 0, asked: 0, waits: 0 }).get(slot)
  return Object.assign(f, { path, mark, every, within, urgent, wanted: true })
}

// drawing calls draw, and drops the feeds that it did not use.
export function drawing(draw) {
  for (const f of feeds.values()) f.wanted = false
  draw()
  for (const [slot, f] of feeds) {
    if (f.wanted) continue
    f.stop?.abort()
    feeds.delete(slot)
  }
  askDue()
}

// askDue starts the requests whose time has come, the longest due first.
export function askDue() {
  if (document.hidden) return
  const all = [...feeds.values()], now = Date.now()
  let room = mostAtOnce - all.filter(f => f.waits && !f.urgent).length
  for (const f of all.sort((a, b) => a.asked - b.asked)) {
    const refused = f.error?.status < 500 // asking again soon would change nothing
    const due = !f.asked || f.of !== `${f.path} ${f.mark}` || now < f.asked || now - f.asked >= (f.error && !refused ? Math.min(f.every, 2 * pause) : f.every)
    if (due && !f.waits && (f.urgent || room-- > 0)) load(f)
  }
}

async function load(f) {
  f.asked = f.waits = Date.now()
  f.of = `${f.path} ${f.mark}`
  f.stop = new AbortController()
  try {
    const { value, age } = await request(f.path, { signal: f.stop.signal, within: f.within }), at = Date.now() - age
    Object.assign(f, { value, at, asked: Math.min(f.asked, at), error: null })
  } catch (e) {
    f.error = e
  }
  f.waits = 0
  changed()
}

// askAgain repeats all questions now.
export function askAgain() {
  for (const f of feeds.values()) f.asked = 0
  askDue()
}
