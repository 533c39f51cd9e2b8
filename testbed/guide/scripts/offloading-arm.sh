# page: docs/guide/offloading.md
# place: toolchain
# needs: readelf
# tier: 3
save 'package main' main.go
go_module detect
run 'CGO_ENABLED=0 GOARCH=arm'
readelf --file-header detect | grep 'Machine: *ARM$'
if readelf --program-headers detect | grep INTERP; then fail 'the program is not static'; fi
