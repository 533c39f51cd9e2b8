# page: docs/guide/testbed.md
# place: docker
# tier: 3
filch testbed up
alive() { docker exec filch-r1n1 filch nodes | awk '$2 == "alive" && /^r/ { print $1 }' | sort | xargs; }
run 'filch testbed cut'
await 'test "$(alive)" = "r1n1 r1n2 r1n3 r2n1 r2n2 r2n3"'
run 'filch testbed kill'
await 'test "$(alive)" = "r1n1 r1n2 r1n3 r2n2 r2n3"'
run 'filch testbed heal'
await 'test "$(alive)" = "r1n1 r1n2 r1n3 r2n2 r2n3 r3n1 r3n2 r3n3"'
# With all rounds and setups, the experiment would take four minutes.
run 'filch testbed run bag' bag 'bag --rounds 1 --setups topology'
prints 'Each of the 240 tasks had exactly one outcome'
