# page: docs/guide/testbed.md
# place: docker
# needs: curl
# tier: 3
compose_clone
start 'cd testbed'
await 'grep "http://127.0.0.1:7415/" "$log" && docker exec filch-r1n1 filch nodes | grep "^9 alive"'
curl -sf http://127.0.0.1:7415/ | grep '<title>filch'
run 'docker exec filch-r1n1 sh'
is "$(grep -cx 'r[1-3]n[1-3]' "$OUT")" 200
prints '^r2n' '^r3n'
run 'docker exec filch-r1n1 filch nodes'
prints '^r3n3 +alive +remote' '^9 alive'

run 'filch testbed link'
prints 'rate=10mbit' 'rtt=80ms.*loss=1%'
# Single packets may be lost, but none can be faster than the link.
fastest=$(docker run --rm --network filch_rack1 --entrypoint ping filch:testbed -c 5 -i 0.2 10.77.3.11 | sed -n 's|.* = \([0-9]*\).*|\1|p')
test "$fastest" -ge 80

cd testbed
run '`docker compose down'
is "$(docker ps --all --quiet --filter name=^filch-; docker volume ls --quiet --filter name=^filch_)" ''
