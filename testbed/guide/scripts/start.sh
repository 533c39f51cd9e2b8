# page: docs/guide/start.md
# place: laptop
# machines: pc2 pc3
# needs: make python3:csv
mkdir -p project/data
echo 'import os, sys; open(sys.argv[1] + ".fit", "w").write(f"{sum(map(int, open(sys.argv[1])))} {os.uname().nodename}\n")' >project/fit.py
seq 3 >project/data/a.csv
seq 4 >project/data/b.csv
root laptop 'rm /usr/bin/filch'

cd "$CLONE"
run 'make install'
test -s ~/.local/share/man/man1/filch-run.1
test -x ~/.local/bin/filch-carry
run 'filch version'
prints '^filch '

run 'filch add'
prints '^pc2 +joined.*can run your programs' '^pc3 +joined.*can run your programs'
filch cordon laptop
run 'cd '
run 'filch run'
is "$(sed 's/pc[23]/remote/' data/*.fit)" '6 remote 10 remote'

run '`filch help COMMAND`' COMMAND submit
prints 'filch submit'
