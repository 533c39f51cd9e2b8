# page: docs/guide/sharing.md
# place: laptop
# machines: server web1
# needs: python3:os
# tier: 3
# The server has no real GPUs, so it only declares two. The same holds for its cores and its memory.
run '`filch add --has'
cluster --workers 4 --has gpu=0,1 --has mem=16G server
mkdir project
cd project
touch a.fastq b.fastq a.yaml b.yaml
program assemble 'echo "$1 $OMP_NUM_THREADS $(hostname)"'
run 'filch run --carry --cores'
is "$(sort "$OUT")" 'a.fastq 4 server b.fastq 4 server'
echo 'import os, sys; print(sys.argv[1], os.environ["CUDA_VISIBLE_DEVICES"], os.uname().nodename)' >train.py
run 'filch run --carry --need'
prints '^a.yaml [01] server$' '^b.yaml [01] server$'

# web1 is the server to which people log in.
root web1 'cat >/usr/bin/filch && chmod +x /usr/bin/filch && groupadd lab && usermod -aG lab ann' </usr/bin/filch
as_root() { root web1 "$1"; }
as_member() { ssh web1 "echo '$1' >>profile"; }
in_login() { ssh web1 ". ./profile; $1"; }
via=as_root start 'filch up --accept exec --group'
await 'ssh web1 test -S /run/filch/lab.sock'
via=as_member run 'export FILCH_SOCKET'
program simulate 'echo "$1 $(id -un)"'
scp -q simulate web1:
via=in_login run 'filch submit ./simulate'
is "$(in_login 'filch wait last && filch logs -k last')" '1 ann 2 ann 3 ann'

# The filler holds one of the two GPUs until another job needs both.
program train.sh 'echo "$1 $(hostname) $CUDA_VISIBLE_DEVICES"; test -n "$1" || { echo saved >new; mv new state.pt; echo renamed; sleep 1000; }'
run 'filch submit --carry --nice 19'
filler=$(cat "$OUT")
await "filch logs $filler | grep renamed"
is "$(filch run --carry --need gpu=2 ./train.sh ::: urgent)" 'urgent server 0,1'
await "filch explain $filler/0 | grep 'stopped on server'"
await 'grep saved state.pt'
filch cancel "$filler"

filch leave
start 'filch up --accept exec --share'
await 'filch nodes | grep "^server *alive"'
program train.sh 'echo "$1 $(hostname) $CUDA_VISIBLE_DEVICES"'
run 'filch submit --carry --as'
filch wait last
filch jobs | grep ' vision '

run 'filch add --label'
run 'filch run --carry --require'
prints '^1 server [01]$' '^2 server [01]$' '^3 server [01]$'
if filch run --carry --on server ./train.sh ::: 1; then fail 'the server runs a job that does not ask for its label'; fi
