# page: docs/guide/laptop.md
# place: laptop
# machines: server pc2 pc3
# needs: python3:csv script
# tier: 3
small_laptop
filch add server
mkdir -p stars/data datasets
cd stars
seq 3 >data/a.csv
seq 4 >data/b.csv
cat >sum.py <<'END'
import socket, sys, time
while socket.socket().connect_ex(("laptop", 7447)) == 0:  # the work begins when the laptop's node is gone
    time.sleep(0.1)
open(sys.argv[1] + ".sum", "w").write(f"{sum(map(int, open(sys.argv[1])))}\n")
print("summed on", socket.gethostname())
END
via=on_terminal run 'filch submit --home auto'
as_shown '1p;2p;4p;5p'
first=server/1.1
filch leave
await "test \"\$(ssh server .local/bin/filch jobs --print-state $first)\" = done"
test ! -e data/a.csv.sum
filch up --detach
await 'filch jobs | grep "have arrived"'

echo images >~/datasets/set
program train.sh 'echo "$(cat ~/datasets/set) $1 $(hostname)"'
filch cordon laptop
run 'filch submit --home auto --allow-read'
prints 'you can close this machine'
filch wait last
is "$(filch logs -k last)" 'images 1 server images 2 server images 3 server'
filch fetch last

via=on_terminal run 'filch jobs'
as_shown '1p;3p'
prints "^$first +python3 +done +2 +2 "
run 'filch fetch'
as_shown
prints ' 2 new files'
is "$(cat data/*.sum)" '6 10'
run 'filch logs last'
prints 'images 3 server'

filch add pc2 pc3
program simulate 'echo $1 >result-$1'
run 'filch submit --home auto --copies'
prints 'you can close this machine'
filch wait last
is "$(cat result-* | sort -n)" "$(echo {1..100})"
