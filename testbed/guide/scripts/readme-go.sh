# page: README.md
# place: toolchain
# tier: 3
save 'package main' main.go
go_module square
is "$(go run .)" '49 <nil>'
