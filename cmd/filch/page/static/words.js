// Numbers, times and lists as text.

// plain returns a text for one line. It replaces letters that cannot be seen or that turn the text around, unless they are a part of an emoji.
export function plain(text) {
  const all = String(text ?? ''), standIn = letter => ({ '\n': '↵', '\t': ' ' })[letter] || '?'
  return /[\p{C}\p{Zl}\p{Zp}]/u.test(all) ? all.replace(/(\p{RGI_Emoji})|[\p{C}\p{Zl}\p{Zp}]/gv, (letter, emoji) => emoji || standIn(letter)) : all
}

// lines is like plain, but keeps line breaks and tabs.
export const lines = text => String(text ?? '').replace(/[^\n\t]+/g, plain)

// The escape sequences of ECMA-48: control sequences, strings such as hyperlinks, and short ones. One that is cut off does not match until it is whole.
const escapes = /\x1b(?:\[[0-?]*[ -/]*[@-~]|[\]PX^_][^\x07\x1b\n]*(?:\x07|\x1b\\)|[ -/]+[0-~]|[0-OQ-WYZ`-~])/g

// withoutEscapes removes the sequences with which a program colours or steers a terminal.
export const withoutEscapes = text => text.replace(escapes, '')

// lastState is what remains of a line that a command has redrawn after carriage returns or backspaces, as progress bars do.
export function lastState(line) {
  const last = line.split('\r').findLast(Boolean) || ''
  if (!last.includes('\b')) return last
  const letters = []
  for (const letter of last) {
    if (letter === '\b') letters.pop()
    else letters.push(letter)
  }
  return letters.join('')
}

// reasonOf returns why a task has failed, without the name of its node, which is shown beside it.
export const reasonOf = ({ reason = '', host }) => reason.startsWith(`${host}: `) ? reason.slice(host.length + 2) : reason

// userName marks a user's number, which a machine without user names reports, and which would look like a count.
export const userName = user => /^\d+$/.test(user) ? `user ${user}` : user

const numbers = new Intl.NumberFormat('en')
export const count = n => numbers.format(Math.round(n))
export const many = (n, one, more = one + 's') => `${count(n)} ${n === 1 ? one : more}`

// cores formats a number of cores with at most one decimal place, or with none from 100 cores up.
const cores = n => n >= 100 ? count(n) : String(Math.round(n * 10) / 10)

// shareOf compares the cores that a job holds with its fair share, as in "7.6 cores, fair share 8". It is empty if the
// job's home node reports no share.
export function shareOf({ share, lost }) {
  if (!share || lost) return ''
  const held = cores(share.cores)
  return `${held} ${held === '1' ? 'core' : 'cores'}, fair share ${cores(share.fair_cores)}`
}

export const sum = (all, of) => all.reduce((n, x) => n + of(x), 0)

// grouped returns the entries of a list by key, in the order in which the keys first occur.
export function grouped(all, key) {
  const by = new Map()
  for (const x of all) by.get(key(x))?.push(x) || by.set(key(x), [x])
  return [...by]
}

// listed joins texts as "a, b and c". Beyond the first most it counts them.
export function listed(all, most = Infinity) {
  if (all.length > most) all = [...all.slice(0, most), `${count(all.length - most)} more`]
  return all.length < 2 ? all.join('') : all.slice(0, -1).join(', ') + ' and ' + all.at(-1)
}

// inOrder compares names so that n2 comes before n10.
export const inOrder = new Intl.Collator('en', { numeric: true }).compare

// ranFor says for how long a task has run, and if it is frozen, which tenant or job is using its core meanwhile.
export const ranFor = (seconds, frozen) => 'for ' + span(seconds) + (frozen ? `, frozen: ${plain(frozen)} is using its core` : '')

// span is a duration in words.
export function span(seconds) {
  if (seconds < 10) return `${(Math.floor(seconds * 10) / 10).toFixed(1)} s`
  if (seconds < 120) return `${Math.floor(seconds)} s`
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h`
  return `${Math.floor(seconds / 86400)} days`
}

// range is a duration between two bounds in seconds, rounded outwards.
export function range(low, high) {
  const [unit, seconds] = high < 120 ? ['s', 1] : high < 3 * 3600 ? ['min', 60] : high < 3 * 86400 ? ['h', 3600] : ['days', 86400]
  const from = Math.floor(low / seconds), to = Math.max(from + 1, Math.ceil(high / seconds))
  return from ? `${from}–${to} ${unit}` : `under ${to} ${unit}`
}

export const since = time => Math.max(0, (Date.now() - new Date(time)) / 1000)

// clock is a time of day in the browser's zone, with its seconds.
export const clock = time => new Date(time).toTimeString().slice(0, 8)

// when is a time to the minute, with its day unless that is today.
export function when(time) {
  const at = new Date(time), today = at.toDateString() === new Date().toDateString()
  return (today ? '' : at.toLocaleDateString('en', Math.abs(Date.now() - at) < 6 * 86400e3 ? { weekday: 'short' } : { month: 'short', day: 'numeric' }) + ' ') + clock(at).slice(0, 5)
}

// ago is how long ago a time was; after an hour, the time itself.
export const ago = time => since(time) < 60 ? 'just now' : since(time) < 3600 ? `${Math.floor(since(time) / 60)} min ago` : when(time)

// size counts in powers of 1024, as --mem and the tables of the terminal do.
export function size(bytes) {
  let unit = 0
  for (; bytes >= 999.5 && unit < 5; unit++) bytes /= 1024
  return `${bytes >= 10 || !unit ? Math.round(bytes) : bytes.toFixed(1)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][unit]}`
}

// partOf is "12 of 32 GiB", or "900 MiB of 32 GiB".
export function partOf(bytes, all) {
  const [number, unit] = size(bytes).split(' ')
  return `${size(all).endsWith(' ' + unit) ? number : size(bytes)} of ${size(all)}`
}
