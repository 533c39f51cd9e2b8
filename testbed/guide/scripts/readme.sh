# page: README.md
# place: laptop
# machines: pc2
# needs: make gcc Rscript python3:math
# tier: 3
cd "$CLONE"
run 'make install'
cmp ~/.local/bin/filch bin/filch

mkdir ~/project
cd ~/project
cluster pc2
echo 'cat(commandArgs(TRUE), Sys.info()[["nodename"]], "\n")' >simulate.R
export R_DEFAULT_PACKAGES=NULL # R then starts in a fraction of the time
run 'filch run --carry Rscript'
is "$(sort -n "$OUT")" "$(echo {1..100}' pc2')"

echo 'int answer(void) { return 42; }' >answer.c
echo 'int answer(void); int printf(const char *, ...); int main(void) { printf("%d\n", answer()); }' >main.c
echo 'main: main.o answer.o' >Makefile
run 'make -j12'
is "$(./main)" 42

small_laptop
program train.sh 'echo "model $1 $(hostname)" >model-$1'
run 'filch submit --home'
prints 'you can close this machine'
filch wait last
is "$(cat model-*)" 'model 1 pc2 model 2 pc2 model 3 pc2'

cat >train.py <<'END'
import filch, os
with filch.Executor() as pool:
    print(pool.submit(os.uname).result().nodename)
END
run 'filch python'
is "$(cat "$OUT")" pc2
