# page: docs/guide/go.md
# place: toolchain
# tier: 3
offline_go
run 'go mod init'
run 'go mod edit' /path/to/filch "$CLONE"
save 'package main' main.go
run '`go mod tidy && go build`'

# With one core, the first process leaves calls for the second on any machine.
taskset -c "$(taskset -pc $$ | grep -o '[0-9]*$')" ./squares >first &
first=$!
await 'grep "in another terminal" first'
./squares "$(grep -o './squares [^ ]*' first | cut -d ' ' -f 2)" >second &
wait $first
is "$(tail -n 1 first)" '[1 4 9 16 25 36 49 64] <nil>'
grep 'is squared here' first
grep 'is squared here' second
