# page: docs/guide/monitoring.md
# place: laptop
# machines: web1 n2 n3
# needs: curl jq
# tier: 3
root web1 'cat >/usr/bin/filch && chmod +x /usr/bin/filch' </usr/bin/filch
filch add web1 n2 n3
set_time 03:30
filch submit --name broken --anywhere --on n2 'exit 3'
filch submit --name sums --anywhere --on n3 'sleep 0.2; echo {} | md5sum' ::: a b c
filch wait sums
await 'test "$(filch jobs --print-state broken)" = failed'
await 'filch history | grep -E "sums .* 3 +0 " && filch history | grep broken'

run '`filch top`'
prints n2 n3 web1
run '`filch jobs --all'
prints 'broken +failed'
omits sums
run '`filch explain JOB/N`' JOB/N sums/0
prints 'finished on n3'
run '`filch nodes --sort speed`'
prints '^4 alive'
run '`filch nodes --sort disk`'
prints '^4 alive'
run '`filch history n3'
omits sums
run '`filch drain --dry-run'
prints '^n2 can be restarted now'

start 'ssh -L'
await 'grep http:// "$log"'
url=$(grep -o 'http://[^ ]*' "$log" | head -n 1)
curl -sfL -b /dev/null "$url" | grep '<title>filch'
run '`filch steals`'
prints 'n3 +laptop .*sums .* 3 +0 '

run 'filch history --job'
prints 'n3 .*sums'
omits broken
run 'filch history --since'
prints 'n3 .*sums' 'n2 .*broken'
run 'filch trace'
is "$(jq '[.traceEvents[] | select(.ph == "X")] | length >= 3' trace.json)" true
run 'filch usage '
prints '^TENANT +CORE-HOURS' '100% .* 4 +1$'
# Nodes keep their records only for a while, so the page's month has to give way to the current one.
run 'filch usage --month' 2026-11 "$(date -u +%Y-%m)"
prints '^ann .* 4 +1$'
