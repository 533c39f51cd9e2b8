# page: docs/guide/testbed.md
# place: docker
# tier: 3
run '`filch testbed up`'
prints '^9 alive'
# With all rounds and setups, the two experiments would take five minutes.
run 'filch testbed run search' search 'search --rounds 1 --setups topology'
prints '^seconds +[0-9]' '^steals across zones +[0-9]' 'Each of the 3000 tasks had exactly one outcome'
ls filch-results/*/*.csv filch-results/*/*.json
run 'filch testbed run --' 'run --' 'run --rounds 1 --'
prints ' topology +flat +single$' '^seconds( +[0-9.]+){3}$' 'Each of the 90 tasks had exactly one outcome'
run '`filch testbed down`'
is "$(docker ps --all --quiet --filter name=^filch-)" ''
