# page: README.md
# place: docker
# tier: 3
compose_clone
start 'cd testbed'
await 'grep "http://127.0.0.1:7415/" "$log" && docker exec filch-r1n1 filch nodes | grep "^9 alive"'
run 'docker exec'
is "$(grep -cx 'r[1-3]n[1-3]' "$OUT")" 200
prints '^r2n' '^r3n'
