// The age of what the page shows. The list of members is the pulse: the node answers it without asking any other node.
import { askAgain, repaint } from './ask.js'
import { cluster } from './cluster.js'
import { clock, plain, span } from './words.js'

const staleAfter = 4200 // ms: two looks have been missed, and with a tick it is under 5 s
const slowAfter = 1000 // ms that a request is under way until the page finds out which side is silent

const opened = Date.now(), element = id => document.getElementById(id)
element('again').onclick = askAgain

let probe = { of: 0, answered: false } // whether "filch web" served a file while the pulse of that time was missing

// problem returns why the page has nothing newer; "": it is up to date.
function problem(now) {
  const { at, waits, error } = cluster.pulse, node = cluster.self ? plain(cluster.self.name) : 'The node', slow = waits > 0 && now - waits > slowAfter
  if (slow && probe.of !== waits) {
    const mine = probe = { of: waits, answered: Boolean(error) && probe.answered }
    fetch('/', { method: 'HEAD', signal: AbortSignal.timeout(staleAfter) }).then(() => { mine.answered = true }, () => { mine.answered = false })
  }
  if (error?.status === 502) return `${node} does not answer. If it has stopped, start it with "filch up".`
  if (error && !error.late) return plain(error.message).replace(/[^.?]$/, '$&.')
  if (!error && now - (at || opened) <= staleAfter) return ''
  if (!error && !slow) return 'Refreshing.' // the page was hidden, or this machine was asleep
  return probe.answered ? `${node} does not answer: it is frozen or overloaded.` : '"filch web" does not answer: it is frozen, or its machine is asleep or unreachable.'
}

const write = (id, text) => { if (element(id).textContent !== text) element(id).textContent = text }

// showAge updates the time in the header and the band below it. The age stands outside the alert, which a screen reader repeats whenever a letter of it changes.
export function showAge() {
  if (!cluster.pulse) return
  const now = Date.now(), { at } = cluster.pulse, why = problem(now)
  write('seen-at', at ? clock(at) : '')
  write('alert', why && why + (at ? ` The data shown is from ${clock(at)}.` : ''))
  write('age', why && at ? `${span(Math.max(0, now - at) / 1000).replace(/\.\d/, '')} old` : '')
  element('band').hidden = !why
  if (cluster.stale === Boolean(why)) return
  cluster.stale = Boolean(why)
  element('page').classList.toggle('stale', cluster.stale)
  repaint()
}
