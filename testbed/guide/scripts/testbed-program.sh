# page: docs/guide/testbed.md
# place: docker
# tier: 3
# The program must not end up in the clone itself.
in_clone() { (cd "$CLONE" && eval "$1"); }
via=in_clone run 'CGO_ENABLED=0 go build' 'go build' "go build -o $PWD/"
run 'filch testbed up --node'
prints '^9 alive'
docker exec filch-r2n1 ps | grep 'uts -env -serve'
